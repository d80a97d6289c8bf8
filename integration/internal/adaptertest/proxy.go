package adaptertest

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
)

// Proxy forwards TCP connections on 127.0.0.1. While it is frozen, it accepts connections and forwards nothing, not even
// the end of a connection.
type Proxy struct {
	t          *testing.T
	ended      chan struct{}
	open       sync.WaitGroup // the owners of listeners and connections; SetDown waits for them, so they must not lock mu
	forwarding sync.WaitGroup

	mu        sync.Mutex
	addresses map[string]string // by target
	thawed    chan struct{}     // nil unless frozen
	stalled   int
	cutAt     []byte          // empty unless a cut is due
	up        context.Context // ends with SetDown(true) and with the test
	goDown    context.CancelFunc
}

// NewProxy returns a proxy that ends with the test.
func NewProxy(t *testing.T) *Proxy {
	p := &Proxy{t: t, ended: make(chan struct{}), addresses: map[string]string{}}
	p.up, p.goDown = context.WithCancel(context.Background())
	t.Cleanup(func() {
		p.mu.Lock()
		p.goDown()
		close(p.ended)
		p.mu.Unlock()
		p.open.Wait()
		p.forwarding.Wait()
	})
	return p
}

// Address returns the host:port that leads to target.
func (p *Proxy) Address(target string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.ended:
		return ""
	default:
	}
	if p.addresses[target] == "" {
		p.listen("127.0.0.1:0", target)
	}
	return p.addresses[target]
}

// listen forwards from address to target until the proxy goes down. The caller holds p.mu.
func (p *Proxy) listen(address, target string) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		p.t.Error(err)
		return
	}
	p.addresses[target] = l.Addr().String()
	up := p.up
	p.open.Go(func() { <-up.Done(); _ = l.Close() })
	p.open.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			p.open.Go(func() { p.serve(up, client, target) })
		}
	})
}

// SetDown closes all connections and refuses new ones, or accepts connections again. The connections are closed when it
// returns.
func (p *Proxy) SetDown(down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.goDown()
	p.open.Wait()
	if !down {
		p.up, p.goDown = context.WithCancel(context.Background())
		for target, address := range p.addresses {
			p.listen(address, target)
		}
	}
}

// Dial connects to target through the proxy, for clients that learn addresses from the server.
func (p *Proxy) Dial(network, target string) (net.Conn, error) {
	return net.Dial(network, p.Address(target))
}

// Freeze stops forwarding.
func (p *Proxy) Freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.thawed = make(chan struct{})
}

// Thaw resumes forwarding after Freeze.
func (p *Proxy) Thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.thawed)
	p.thawed = nil
}

// CutAt closes the next connection on which a read contains text, and discards that read.
func (p *Proxy) CutAt(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cutAt = []byte(text)
}

// takeCut uses up the cut of CutAt, if it applies to data.
func (p *Proxy) takeCut(data []byte) (taken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.cutAt) == 0 || !bytes.Contains(data, p.cutAt) {
		return false
	}
	p.cutAt = nil
	return true
}

// Stalled counts the reads that have had to wait for Thaw.
func (p *Proxy) Stalled() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled
}

func (p *Proxy) serve(up context.Context, client net.Conn, target string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(up, "tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	done := make(chan struct{}, 2)
	p.forwarding.Go(func() { p.forward(server, client); done <- struct{}{} })
	p.forwarding.Go(func() { p.forward(client, server); done <- struct{}{} })
	select {
	case <-done:
	case <-up.Done():
	}
}

func (p *Proxy) forward(to, from net.Conn) {
	buffer := make([]byte, 32<<10)
	for {
		n, readErr := from.Read(buffer)
		p.waitWhileFrozen()
		if p.takeCut(buffer[:n]) {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil || readErr != nil {
			return
		}
	}
}

func (p *Proxy) waitWhileFrozen() {
	p.mu.Lock()
	thawed := p.thawed
	if thawed == nil {
		p.mu.Unlock()
		return
	}
	p.stalled++
	p.mu.Unlock()
	select {
	case <-thawed:
	case <-p.ended:
	}
}
