package adaptertest

import (
	"io"
	"net"
	"sync"
	"testing"
)

// startEchoServer returns the address of a server that sends back what it receives.
func startEchoServer(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			running.Go(func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return listener.Addr().String()
}

// echo sends a byte, and waits for it to return.
func echo(conn net.Conn) error {
	data := []byte{1}
	if _, err := conn.Write(data); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, data)
	return err
}

// connect returns a connection that has reached the echo server at target.
func connect(t *testing.T, p *Proxy, target string) net.Conn {
	t.Helper()
	conn, err := p.Dial("tcp", target)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := echo(conn); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestNoConnectionOutlivesSetDown(t *testing.T) {
	target := startEchoServer(t)
	p := NewProxy(t)
	for round := range 20 {
		conns := make([]net.Conn, 30)
		for i := range conns {
			conns[i] = connect(t, p, target)
		}
		p.SetDown(true)
		for i, conn := range conns {
			if echo(conn) == nil {
				t.Fatalf("in round %d, connection %d reached the server after SetDown had returned", round, i)
			}
		}
		p.SetDown(false)
	}
}
