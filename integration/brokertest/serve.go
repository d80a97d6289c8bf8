package brokertest

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// These timeouts bound a single wait, and are far above the expected times. A broker can be slow to start on a busy
// machine.
const (
	waitTimeout  = 60 * time.Second
	startTimeout = 3 * time.Minute
)

// returnedAddresses has the results of [FreeAddress]. The kernel may offer a port again before its server listens on it.
var returnedAddresses sync.Map

// FreeAddress returns an address on 127.0.0.1 whose port is not in use, and that no earlier call has returned.
func FreeAddress(t testing.TB) string {
	t.Helper()
	for {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close() // until then, the kernel must offer another port
		address := l.Addr().String()
		if _, returned := returnedAddresses.LoadOrStore(address, true); !returned {
			return address
		}
	}
}

// server is a broker in a child process.
type server struct {
	address string
	start   func() (*process, error)
	ready   func(ctx context.Context) error
	current *process
}

func (s *server) Address() string { return s.address }

// Kill kills the broker without restarting it.
func (s *server) Kill() { s.current.kill() }

func (s *server) Restart() error {
	s.current.kill()
	return s.open()
}

func (s *server) open() (err error) {
	if s.current, err = s.start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	_, err = Connect(ctx, func() (struct{}, error) { return struct{}{}, s.ready(ctx) })
	if err != nil {
		return fmt.Errorf("the broker does not answer: %w; its log ends with:\n%s", err, logTail(s.current.log))
	}
	return nil
}

// Serve starts the broker of [Clients.Serve] in a child process on 127.0.0.1, with a temporary data directory. It
// returns once ready succeeds.
func Serve(t testing.TB, ready func(ctx context.Context, address string) error) Server {
	t.Helper()
	dir := t.TempDir()
	r := role{Kind: "broker", Name: "broker", Broker: FreeAddress(t), Dir: filepath.Join(dir, "data")}
	return serve(t, &server{
		address: r.Broker,
		start:   func() (*process, error) { return startChild(r, filepath.Join(dir, "broker.log")) },
		ready:   func(ctx context.Context) error { return ready(ctx, r.Broker) },
	})
}

// ServeCommand is like [Serve] for an installed broker. It calls command for each start, and writes the broker's log to
// dir. The process and its children are killed when the test or the test's process ends.
func ServeCommand(t testing.TB, dir, address string, command func() *exec.Cmd, ready func(ctx context.Context, address string) error) Server {
	t.Helper()
	return serve(t, &server{
		address: address,
		start:   func() (*process, error) { return startExternal(command(), filepath.Join(dir, "broker.log")) },
		ready:   func(ctx context.Context) error { return ready(ctx, address) },
	})
}

func serve(t testing.TB, s *server) Server {
	t.Helper()
	t.Cleanup(func() {
		if s.current == nil {
			return
		}
		s.current.kill()
		if t.Failed() {
			t.Logf("the broker's log ends with:\n%s", logTail(s.current.log))
		}
	})
	if err := s.open(); err != nil {
		t.Fatal(err)
	}
	return s
}

// Installed returns the path of a program in PATH or in one of dirs. If there is none, it fails the test with remedy,
// which should say how to install the program.
func Installed(t testing.TB, program, remedy string, dirs ...string) string {
	t.Helper()
	for _, candidate := range append([]string{program}, pathsIn(program, dirs)...) {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	t.Fatalf("%s is not installed (looked in PATH and %s): %s", program, strings.Join(dirs, ", "), remedy)
	return ""
}

func pathsIn(program string, dirs []string) (paths []string) {
	for _, f := range dirs {
		paths = append(paths, filepath.Join(f, program))
	}
	return paths
}
