// Package delay puts a slow network between a benchmark and a server.
package delay

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// usualRoundTrip is what the proxy adds, half in each direction.
const usualRoundTrip = time.Millisecond

// Proxy returns a pool that reaches the database of pool through a TCP proxy that delays all data. stop closes
// both. Close all other connections to the proxy first.
func Proxy(ctx context.Context, pool *pgxpool.Pool) (_ *pgxpool.Pool, stop func(), _ error) {
	cfg := pool.Config()
	proxy, stopProxy, err := Listen(pgconn.NetworkAddress(cfg.ConnConfig.Host, cfg.ConnConfig.Port))
	if err != nil {
		return nil, nil, err
	}
	cfg.ConnConfig.Host, cfg.ConnConfig.Port, cfg.ConnConfig.Fallbacks = "127.0.0.1", uint16(proxy.Port), nil
	cfg.ConnConfig.TLSConfig = nil
	delayed, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		stopProxy()
		return nil, nil, err
	}
	return delayed, func() {
		delayed.Close()
		stopProxy()
	}, nil
}

// Listen returns the address of a proxy that delays all data to and from a server. stop waits until the clients have
// closed their connections.
func Listen(network, address string) (_ *net.TCPAddr, stop func(), _ error) {
	return ListenAt(usualRoundTrip, network, address)
}

// ListenAt is like [Listen] for a proxy that adds the given time to each round trip.
func ListenAt(roundTrip time.Duration, network, address string) (_ *net.TCPAddr, stop func(), _ error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial(network, address)
			if err != nil {
				client.Close()
				continue
			}
			all.Go(func() { copyDelayed(server, client, roundTrip/2) })
			all.Go(func() { copyDelayed(client, server, roundTrip/2) })
		}
	})
	return listener.Addr().(*net.TCPAddr), func() {
		listener.Close()
		all.Wait()
	}, nil
}

// copyDelayed copies data with oneWay until either side closes. It keeps reading while earlier data waits, so the
// delay does not limit the bandwidth.
func copyDelayed(to, from net.Conn, oneWay time.Duration) {
	defer to.Close()
	timer, err := newSleeper()
	if err != nil {
		return // the client sees a closed connection
	}
	defer timer.close()
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 64)
	go func() {
		defer close(packets)
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			packets <- packet{append([]byte(nil), buffer[:n]...), time.Now().Add(oneWay)}
		}
	}()
	for p := range packets {
		err := timer.sleep(time.Until(p.due))
		if err == nil {
			_, err = to.Write(p.data)
		}
		if err != nil {
			from.Close() // ends the reader
		}
	}
}
