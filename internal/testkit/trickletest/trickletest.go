// Package trickletest runs two Apps, the nodes, at a low rate, and compares their work with the stored log.
//
// A saturated worker reads its backlog from the database. Only at a low rate do checkpoints rest, hints decide who wakes,
// and commits reach workers from memory. Commands arrive at random times, between open and rolled back transactions. They
// feed two views, a saga and a relay, and some are followed by a token read on either node.
package trickletest

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

var seedFlag = flag.Uint64("trickle.seed", 0, "the seed of the low-rate workload; 0 draws one")

const (
	meanPause = 50 * time.Millisecond
	// maxPending makes a slow machine lower the rate, where it would otherwise saturate.
	maxPending = 12
)

// Faults is the worst that a test does to the nodes.
type Faults int

const (
	// CleanStops lets no call fail and no message repeat.
	CleanStops Faults = iota
	// Crashes allows both.
	Crashes
	// LostCommits also requires that a failover loses a write. Its messages may have been published.
	LostCommits
)

// Config describes a [Run].
type Config struct {
	// DB is the oracle's connection to the database of the nodes.
	DB     *pgxpool.Pool
	Faults Faults
	Loss   Loss
	// Broker, if set, carries the messages. The nodes then run in this process.
	Broker outbox.Broker
}

// Run is one run of the workload. Only the test's goroutine may use it.
type Run struct {
	t       *testing.T
	cfg     Config
	topic   string
	journal journal
	random  *rand.Rand
	nodes   [2]*client
	writes  int
	missed  int64 // notifications
	pending errgroup.Group

	rolledBack map[string]bool // by note

	mu           sync.Mutex
	acknowledged []string // the notes of writes
}

// client is the test's end of a node.
type client struct {
	*rpc.Client
	cmd  *exec.Cmd // nil in this process
	wait func() error
}

// New returns a Run. Start its nodes 0 and 1 before [Run.Play].
func New(t *testing.T, cfg Config) *Run {
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("-trickle.seed %d", seed)
	r := &Run{
		t: t, cfg: cfg, topic: fmt.Sprint("trickle", cfg.Loss), journal: journal(filepath.Join(t.TempDir(), "journal")),
		random: rand.New(rand.NewPCG(seed, 0)), rolledBack: map[string]bool{},
	}
	r.pending.SetLimit(maxPending)
	t.Cleanup(func() { _ = r.pending.Wait() }) // calls are left only after a failure
	livetest.Check(t, os.WriteFile(string(r.journal), nil, 0o600))
	if cfg.Broker != nil {
		// Subscribe before a node publishes. RabbitMQ can deliver a message twice if it arrives during a first Subscribe.
		messages, err := cfg.Broker.Durable("trickle").Subscribe(t.Context(), r.topic)
		livetest.Check(t, err)
		livetest.Start(t, func(context.Context) error { return r.journal.follow(r.topic, messages) })
	}
	return r
}

// Start starts node i on the database at url, after a clean stop of its predecessor. The node migrates the database.
func (r *Run) Start(i int, url string) {
	r.t.Helper()
	self, err := os.Executable()
	livetest.Check(r.t, err)
	r.Stop(i)
	cfg := nodeConfig{URL: url, Topic: r.topic, Journal: r.journal, Loss: r.cfg.Loss}
	if r.cfg.Faults != CleanStops { // a short lease can expire on a slow machine, which repeats messages
		cfg.Lease = 2 * time.Second
	}
	c := &client{}
	if r.cfg.Broker == nil {
		c.cmd = exec.CommandContext(r.t.Context(), self, "-test.run=^$")
		c.Client = jsonrpc.NewClient(r.spawn(c.cmd, cfg))
		c.wait = sync.OnceValue(c.cmd.Wait)
	} else {
		near, far := net.Pipe()
		var serving errgroup.Group
		serving.Go(func() error { return cfg.serve(r.t.Context(), far, r.cfg.Broker, r.t.Output()) })
		c.Client = jsonrpc.NewClient(near)
		c.wait = serving.Wait
	}
	r.t.Cleanup(func() {
		if c.Close() == nil {
			r.t.Logf("node %d was not stopped, and ended with: %v", i, c.wait())
		}
	})
	r.nodes[i] = c
	r.countMissed(c) // waits for the start
}

func (r *Run) spawn(cmd *exec.Cmd, cfg nodeConfig) io.ReadWriteCloser {
	encoded, err := json.Marshal(cfg)
	livetest.Check(r.t, err)
	// A killed process could not report a data race by its exit code.
	cmd.Env = append(os.Environ(), nodeVariable+"="+string(encoded), "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = r.t.Output()
	in, err := cmd.StdinPipe()
	livetest.Check(r.t, err)
	out, err := cmd.StdoutPipe()
	livetest.Check(r.t, err)
	livetest.Check(r.t, cmd.Start())
	return pipes{out, in}
}

// countMissed fails the test if the node has died.
func (r *Run) countMissed(c *client) {
	r.t.Helper()
	var missed int64
	livetest.Check(r.t, c.Call("node.Missed", struct{}{}, &missed))
	r.missed += missed
}

// Kill sends node i SIGKILL, without waiting for its commands.
func (r *Run) Kill(i int) {
	r.t.Helper()
	c := r.nodes[i]
	r.countMissed(c)
	livetest.Check(r.t, c.cmd.Process.Kill())
	livetest.Check(r.t, c.Close())
	_ = c.wait() // reports the signal
	r.nodes[i] = nil
}

// Stop stops node i cleanly, once all commands have been answered.
//
// With a broker, it also waits for their messages. A relay that stops gives its page one second, and its successor repeats
// an unfinished page. Stop does not wait for the checkpoint, which the relay must store as it stops.
func (r *Run) Stop(i int) {
	r.t.Helper()
	if c := r.nodes[i]; c != nil {
		livetest.Check(r.t, r.pending.Wait())
		if r.cfg.Broker != nil {
			r.awaitDelivery()
		}
		r.countMissed(c)
		livetest.Check(r.t, c.Close())
		livetest.Check(r.t, c.wait())
		r.nodes[i] = nil
	}
}

// Play sends commands to the running nodes for about 1.5 s, or 15 s at full size. It does not wait for the last ones.
func (r *Run) Play() {
	for range max(30, testscale.N(300)) {
		time.Sleep(time.Duration(r.random.ExpFloat64() * float64(meanPause)))
		w, writer := r.drawWrite(), r.drawNode()
		var reader *client
		if r.random.IntN(5) == 0 {
			reader = r.drawNode()
		}
		r.pending.Go(func() error {
			if err := r.send(w, writer, reader); r.cfg.Faults == CleanStops {
				return err
			}
			return nil
		})
	}
}

func (r *Run) drawNode() *client {
	i := r.random.IntN(2)
	return cmp.Or(r.nodes[i], r.nodes[1-i])
}

func (r *Run) drawPosting() write {
	r.writes++
	sizes := []int{1, 1, 1, 1, 2, 3, 12} // the largest is not passed on in memory
	return write{Account: fmt.Sprint("a", r.random.IntN(8)), Post: post{fmt.Sprint("w", r.writes), sizes[r.random.IntN(len(sizes))]}}
}

func (r *Run) drawWrite() write {
	w := r.drawPosting()
	if kind := writeKind(r.random.IntN(12)); kind != posting && kind <= rollingBack {
		w.Kind = kind
		w.Account = w.Post.Note
		w.OpenFor = time.Duration(r.random.ExpFloat64() * float64(2*meanPause))
	}
	r.rolledBack[w.Post.Note] = w.Kind == rollingBack
	return w
}

// send executes w, and reads it back if there is a reader.
func (r *Run) send(w write, writer, reader *client) error {
	var written receipt
	if err := writer.Call("node.Write", w, &written); err != nil || w.Kind == rollingBack {
		return err
	}
	r.mu.Lock()
	r.acknowledged = append(r.acknowledged, w.Post.Note)
	r.mu.Unlock()
	if reader == nil {
		return nil
	}
	var seen int
	err := reader.Call("node.Read", written, &seen)
	if err == nil && seen < max(written.Version, 1) {
		r.t.Errorf("a read with the token of %+v saw version %d", written, seen)
	}
	return err
}
