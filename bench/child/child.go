// Package child runs one side of a benchmark in another process, which answers one order after another.
package child

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
)

// Process is a program that has called [Serve].
type Process[Order, Answer any] struct {
	cmd     *exec.Cmd
	orders  io.WriteCloser
	answers *json.Decoder
}

// Start runs the command line argv with additional environment variables.
func Start[Order, Answer any](ctx context.Context, argv []string, env ...string) (*Process[Order, Answer], error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &Process[Order, Answer]{cmd: cmd, orders: input, answers: json.NewDecoder(output)}, nil
}

// Ask waits for the answer to an order.
func (p *Process[Order, Answer]) Ask(o Order) (a Answer, err error) {
	if err := json.NewEncoder(p.orders).Encode(o); err != nil {
		return a, err
	}
	err = p.answers.Decode(&a)
	return a, err
}

// Stop lets Serve return, and waits for the process to exit.
func (p *Process[Order, Answer]) Stop() error { return errors.Join(p.orders.Close(), p.cmd.Wait()) }

// Serve carries out the orders of the parent, until one fails or the parent closes the standard input.
func Serve[Order, Answer any](carryOut func(Order) (Answer, error)) error {
	orders := json.NewDecoder(os.Stdin)
	for orders.More() {
		var o Order
		if err := orders.Decode(&o); err != nil {
			return err
		}
		a, err := carryOut(o)
		if err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(a); err != nil {
			return err
		}
	}
	return nil
}
