package jetstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// startTimeout bounds the start of a server.
const startTimeout = 30 * time.Second

// Server is a NATS server with JetStream in this process. It is safe for concurrent use.
type Server struct{ inner *server.Server }

// Start starts a server in this process that listens on 127.0.0.1 and stores its streams in dir. Port 0 picks a free
// port.
//
// With syncAlways, each message is on disk before it is confirmed, which a server without replicas needs. Without it,
// the write may follow up to two minutes later, so a machine failure can lose confirmed messages.
func Start(dir string, port int, syncAlways bool) (*Server, error) {
	return start(&server.Options{Port: anyPort(port), StoreDir: dir, SyncAlways: syncAlways})
}

// start starts a server with opts and the options that all servers share. It leaves signal handling to the program.
func start(opts *server.Options) (*Server, error) {
	opts.Host, opts.JetStream, opts.NoSigs, opts.NoLog = "127.0.0.1", true, true, true
	inner, err := server.NewServer(opts)
	if err != nil {
		return nil, fmt.Errorf("jetstream: start: %w", err)
	}
	inner.Start()
	if !inner.ReadyForConnections(startTimeout) {
		inner.Shutdown()
		return nil, fmt.Errorf("jetstream: start: no answer within %v", startTimeout)
	}
	return &Server{inner}, nil
}

func anyPort(port int) int {
	if port == 0 {
		return server.RANDOM_PORT
	}
	return port
}

// URL returns the URL that clients connect to.
func (s *Server) URL() string { return s.inner.ClientURL() }

// Close stops the server and waits until it has shut down. The data directory remains.
func (s *Server) Close() {
	s.inner.Shutdown()
	s.inner.WaitForShutdown()
}

// serve runs a server at an address until the process is killed.
func serve(address, dir string) error {
	_, text, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return err
	}
	s, err := Start(dir, port, false)
	if err != nil {
		return err
	}
	s.inner.WaitForShutdown()
	return errors.New("jetstream: the server has ended")
}

// ready returns nil if JetStream responds at url.
func ready(ctx context.Context, url string) error {
	conn, err := nats.Connect(url)
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := conn.JetStream()
	if err != nil {
		return err
	}
	_, err = js.AccountInfo(nats.Context(ctx))
	return err
}
