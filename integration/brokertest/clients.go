package brokertest

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
)

// Topic is the topic on which [Torture] publishes.
const Topic = "counted"

// Clients holds the functions that connect to a broker at an address. They are called in several processes. If the
// broker is unavailable, a function returns an error and is called again at the next publish or subscribe. Only
// Publisher and Subscriber are required.
type Clients struct {
	// Publisher connects a relay's publisher. Its Publish must return only after the broker has confirmed the message.
	Publisher func(address string) (message.Publisher, error)
	// Subscriber connects a subscriber that receives the messages published from now on. The name identifies one runner
	// in one process, and stays the same when that process is killed and restarted.
	Subscriber func(address, name string) (message.Subscriber, error)
	// Witness connects a subscriber that must receive every message published after it subscribed, even across broker
	// restarts. The test uses it to check that the broker loses nothing.
	Witness func(address string) (message.Subscriber, error)
	// Classify classifies publish errors for the relays.
	Classify eventstore.Classifier
	// Serve runs a broker that is written in Go until its process is killed. The broker stores its data in dir. See
	// [Serve].
	Serve func(address, dir string) error
	// InProcess runs the relays and consumers in the test's process, for a broker that exists only there. They are then
	// stopped by cancelling their contexts instead of by SIGKILL.
	InProcess bool
}

// Server is a broker that can be restarted.
type Server interface {
	// Address returns the address that is passed to the functions of [Clients].
	Address() string
	// Restart kills the broker and starts it again with its data.
	Restart() error
}

// Killer is a server that can be killed without a restart.
type Killer interface{ Kill() }

// Connect calls open until it succeeds or ctx ends.
func Connect[C any](ctx context.Context, open func() (C, error)) (C, error) {
	for {
		c, err := open()
		if err == nil {
			return c, nil
		}
		if !sleep(ctx, 50*time.Millisecond) {
			return c, fmt.Errorf("connect: %w: %w", ctx.Err(), err)
		}
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
