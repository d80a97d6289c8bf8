// Package postingtest runs processes that post entries of several legs to the same few accounts, and compares the accounts
// with a tally of its own.
package postingtest

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Run is the nodes of one test.
type Run struct {
	t     *testing.T
	db    *pgxpool.Pool
	nodes []*Node

	mu      sync.Mutex
	entries map[uint64]bool // all that were sent, and whether each was acknowledged
}

// Node is a process with an App and its callers.
type Node struct {
	run    *Run
	name   string
	cmd    *exec.Cmd
	input  io.Closer
	exited chan struct{}
	stored atomic.Int64
	frozen atomic.Bool // its own deadlines may have passed since, so its calls may fail
}

// New returns a Run without nodes. db connects directly to their database.
func New(t *testing.T, db *pgxpool.Pool) *Run {
	return &Run{t: t, db: db, entries: map[uint64]bool{}}
}

// Start starts a copy of the test as a node, and waits for its first entries.
func (r *Run) Start(url string) *Node {
	r.t.Helper()
	self, err := os.Executable()
	livetest.Check(r.t, err)
	n := &Node{run: r, name: nodeName(len(r.nodes)), cmd: exec.Command(self, "-test.run=^$"), exited: make(chan struct{})}
	n.cmd.Env = append(os.Environ(), urlVariable+"="+url, nodeVariable+"="+strconv.Itoa(len(r.nodes)))
	n.cmd.Stderr = os.Stderr
	output, err := n.cmd.StdoutPipe()
	livetest.Check(r.t, err)
	n.input, err = n.cmd.StdinPipe()
	livetest.Check(r.t, err)
	livetest.Check(r.t, n.cmd.Start())
	go n.follow(output)
	r.t.Cleanup(n.Kill)
	r.nodes = append(r.nodes, n)
	r.Advance(n)
	return n
}

func (n *Node) follow(output io.Reader) {
	defer close(n.exited)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		var word string
		var entry uint64
		if _, err := fmt.Sscan(lines.Text(), &word, &entry); err != nil || word == failed && !n.frozen.Load() {
			n.run.t.Errorf("%s printed: %s", n.name, lines.Text())
			continue
		}
		n.run.mu.Lock()
		n.run.entries[entry] = word == stored
		n.run.mu.Unlock()
		if word == stored {
			n.stored.Add(1)
		}
	}
	if _ = n.cmd.Wait(); n.cmd.ProcessState.ExitCode() > 0 { // a killed process has the code -1
		n.run.t.Errorf("%s ended with %s", n.name, n.cmd.ProcessState)
	}
}

// Advance waits until each of the nodes has stored many more entries than it has callers.
func (r *Run) Advance(nodes ...*Node) {
	r.t.Helper()
	var goals []int64
	for _, n := range nodes {
		goals = append(goals, n.stored.Load()+10*callers)
	}
	for i, n := range nodes {
		livetest.Eventually(r.t, n.name+" stores entries", func() bool { return n.stored.Load() >= goals[i] })
	}
}

// HasTurn reports whether the node has one turn on at least the given number of accounts.
func (n *Node) HasTurn(streams int) bool {
	return livetest.QueryValue[bool](n.run.t, n.run.db, `
		SELECT EXISTS (
			SELECT FROM pg_stat_activity a JOIN pg_locks l USING (pid)
			 WHERE a.datname = current_database() AND strpos(a.application_name, $1) > 0 AND a.state = 'idle in transaction'
			   AND a.query LIKE '%SET LOCAL%pg_advisory_xact_lock%'
			 GROUP BY pid HAVING count(*) FILTER (WHERE l.locktype = 'advisory' AND l.granted) >= $2)`, n.name, streams)
}

// FreezeInTurn suspends the node while it has one turn on at least the given number of accounts.
func (n *Node) FreezeInTurn(streams int) {
	n.run.t.Helper()
	n.frozen.Store(true)
	livetest.Eventually(n.run.t, n.name+" is frozen in its turn", func() bool {
		livetest.Check(n.run.t, n.cmd.Process.Signal(sigStop))
		if n.HasTurn(streams) {
			return true
		}
		n.Resume()
		return false
	})
}

// Resume continues a frozen node.
func (n *Node) Resume() { livetest.Check(n.run.t, n.cmd.Process.Signal(sigContinue)) }

// Kill kills the node, and waits for it to exit.
func (n *Node) Kill() {
	_ = n.cmd.Process.Kill() // fails if the process has already exited
	<-n.exited
}

// Stop lets the node finish its calls, and waits for it to exit.
func (n *Node) Stop() {
	n.run.t.Helper()
	_ = n.input.Close() // fails if the process has already exited
	livetest.Eventually(n.run.t, n.name+" exits", func() bool {
		select {
		case <-n.exited:
			return true
		default:
			return false
		}
	})
}

// Verify stops the nodes, and sends the entries without an answer again. Each account must then have each of its legs
// once, decided on the balance that the earlier ones leave.
func (r *Run) Verify() {
	r.t.Helper()
	for _, n := range r.nodes {
		n.Stop()
	}
	app := newApp(r.db)
	defer app.Close()
	var balances, legs [accounts]int64
	for entry, acknowledged := range r.entries {
		if !acknowledged {
			_, err := post{entry}.send(r.t.Context(), app)
			livetest.Check(r.t, err)
		}
		for _, l := range (post{entry}).legs() {
			balances[l.account] += l.cents
			legs[l.account]++
		}
	}
	for n := range accounts {
		var balance, count int64
		for recorded, err := range app.Store().ReadStream(r.t.Context(), eventstore.StreamID{Category: "account", ID: strconv.Itoa(n)}, eventstore.Range{}) {
			livetest.Check(r.t, err)
			e, err := eventstore.DecodeAs[posted](events, recorded)
			livetest.Check(r.t, err)
			if e.Payload.Before != balance {
				r.t.Fatalf("entry %d was decided on the balance %d of account %d, but follows %d", e.Payload.Entry, e.Payload.Before, n, balance)
			}
			balance += e.Payload.Cents
			count++
		}
		if balance != balances[n] || count != legs[n] {
			r.t.Errorf("account %d has %d cents from %d legs, want %d from %d", n, balance, count, balances[n], legs[n])
		}
	}
	r.t.Logf("%d entries", len(r.entries))
}

// SurviveFaults runs three nodes at url. It freezes one in its turn, kills another in its turn, and verifies the accounts.
func (r *Run) SurviveFaults(url string) {
	r.t.Helper()
	steady, frozen, killed := r.Start(url), r.Start(url), r.Start(url)
	frozen.FreezeInTurn(accounts / 2)
	r.Advance(steady, killed)
	livetest.Eventually(r.t, "the server ends the turn of the frozen node", func() bool { return !frozen.HasTurn(1) })
	livetest.Eventually(r.t, "the others take turns again", func() bool { return steady.HasTurn(accounts / 2) })
	frozen.Resume()
	r.Advance(steady, frozen, killed)
	for range 2 {
		killed.FreezeInTurn(accounts / 2)
		killed.Kill()
		r.Advance(steady, frozen)
		killed = r.Start(url)
	}
	r.Verify()
}
