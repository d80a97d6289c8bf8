package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/examples/shared/database"
)

const (
	// chaosWorkers is the number of worker processes under -chaos.
	chaosWorkers = 2
	// maxLifetime is the longest time before a worker is killed. The shortest is a tenth of it.
	maxLifetime = 12 * time.Second
	// shutdownTimeout is how long a worker may take to stop at the end of the run.
	shutdownTimeout = 10 * time.Second
)

// chaos runs the workers as child processes and kills them at random.
type chaos struct {
	program     *program
	databaseURL string
	providerURL string
	settings
	outage *outage

	killed atomic.Int64 // workers killed so far
}

// run kills each worker with SIGKILL after a random lifetime, and starts a replacement. When ctx ends, it stops the
// workers gracefully.
func (c *chaos) run(ctx context.Context) error {
	path, err := c.program.executable()
	if err != nil {
		return err
	}
	errs := make([]error, chaosWorkers)
	var wg sync.WaitGroup
	for i := range chaosWorkers {
		rng := rand.New(rand.NewPCG(uint64(c.seed), uint64(i)))
		wg.Go(func() {
			longest := maxLifetime / 4 // the first lifetime is short, so that short runs have kills too
			for ctx.Err() == nil && errs[i] == nil {
				errs[i] = c.runWorker(ctx, path, maxLifetime/10+time.Duration(rng.Int64N(int64(longest-maxLifetime/10))))
				longest = maxLifetime
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// runWorker runs one worker process until its lifetime has passed or ctx ends.
func (c *chaos) runWorker(ctx context.Context, path string, lifetime time.Duration) error {
	cmd := exec.Command(path, workCommand, c.providerURL, c.reviewWithin.String())
	cmd.Env = append(os.Environ(), database.Variable+"="+c.databaseURL)
	if c.verbose {
		cmd.Env = append(cmd.Env, verboseVariable+"=1")
	}
	if c.broker {
		cmd.Env = append(cmd.Env, brokerVariable+"=1")
	}
	cmd.Stdout, cmd.Stderr = c.outage, c.program.stderr
	stdin, err := cmd.StdinPipe() // the worker stops when the pipe closes, even if this process dies
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case err := <-exited:
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("worker exited unexpectedly: %w", err)
	case <-time.After(lifetime):
		_ = cmd.Process.Kill() // fails only if the worker has just exited
		<-exited
		c.killed.Add(1)
		return nil
	case <-ctx.Done():
	}
	_ = stdin.Close() // fails only if the worker has just exited
	select {
	case <-exited:
	case <-time.After(shutdownTimeout):
		_ = cmd.Process.Kill()
		<-exited
	}
	return nil
}
