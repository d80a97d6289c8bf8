package brokertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	streams           = 1000
	fullFaultEvents   = 100_000 // events appended during the faults, at full scale
	fullCalmEvents    = 1000    // events appended after the faults, at full scale
	appendRate        = 1000    // maximum events per second
	eventsPerAppend   = 5
	relays            = 4
	restarts          = 2                      // of the broker
	relayKillInterval = 600 * time.Millisecond // mean
)

// consumerKillInterval is the mean lifetime of a consumer. It is shorter in a scaled-down run, so that at least one
// consumer is killed.
var consumerKillInterval = map[bool]time.Duration{true: 3 * time.Second, false: 1500 * time.Millisecond}[testscale.Factor() >= 1]

// scaledCount scales a full-size count, and halves it in a scaled-down run. At a tenth of the size the faults then last
// five seconds, in which about eight relays are killed, the consumer at least once, and the broker twice.
func scaledCount(full int) int {
	if testscale.Factor() >= 1 {
		return testscale.N(full)
	}
	return max(1, testscale.N(full)/2)
}

// calmEvents returns the number of events in one round of appends without faults.
func calmEvents() int { return max(200, scaledCount(fullCalmEvents)) }

// catchUpTimeout bounds the wait for the relays and the consumer after the last append.
var catchUpTimeout = max(3*time.Minute, testscale.Duration(10*time.Minute))

// torture is the state of one run of [Torture].
type torture struct {
	t       *testing.T
	clients Clients
	server  Server
	pool    *pgxpool.Pool
	store   *pgstore.Store
	dir     string
	random  *rand.Rand

	witness  *witness
	mu       sync.Mutex // guards running
	running  map[string]*process
	versions [streams]int64
	appended int
}

// Torture appends events to 1,000 streams while four relays and a consumer are killed at random and the broker is
// restarted twice. It then runs the checks that the package documentation lists.
//
// It appends 5,000 events by default, and 100,000 with FULL=1. It takes about a second per 1,000 events, plus the time
// of the broker's restarts. With -short, the seed of its faults is fixed.
func Torture(t *testing.T, c Clients, s Server) {
	t.Helper()
	seed := rand.Uint64()
	if testing.Short() {
		seed = 1
	}
	t.Logf("seed %d", seed)
	w := &torture{
		t: t, clients: c, server: s, dir: t.TempDir(), random: rand.New(rand.NewPCG(seed, 1)), running: map[string]*process{},
	}
	w.pool = postgrestest.New(t)
	var err error
	w.store, err = pgstore.New(t.Context(), w.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: Topic}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.store.Close)
	for _, m := range models {
		if err := projector.Install(t.Context(), w.pool, m.projection()); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(w.killAll)

	w.witness = startWitness(t, c, s.Address())
	w.start("consumer", "consumer")
	for i := range relays {
		w.start("relay", fmt.Sprint("relay", i))
	}
	began := time.Now()
	w.appendWithFaults()
	appendTime := time.Since(began)
	w.awaitApplied()
	w.awaitPublished()
	t.Logf("%d events appended within %v, all published and applied within %v", w.appended, appendTime.Round(time.Millisecond),
		time.Since(began).Round(time.Millisecond))
	for round := 1; ; round++ {
		before := w.readStats()
		w.appendWithoutFaults()
		w.awaitApplied()
		w.awaitPublished()
		if w.awaitReceived(before, int64(calmEvents()), round == calmRounds) || round == calmRounds {
			break
		}
	}
	if err := w.running["consumer"].stop(); err != nil {
		t.Errorf("stop the consumer: %v", err)
	}
	w.verify()
}

// appendWithFaults appends events while the relays, the consumer and the broker are killed. The broker's last restart
// follows the consumer's last kill, so that the surviving consumer must reconnect.
func (w *torture) appendWithFaults() {
	order := make([]int, 0, scaledCount(fullFaultEvents))
	for i := range cap(order) {
		order = append(order, i%streams)
	}
	w.random.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })

	var killing sync.WaitGroup
	defer killing.Wait()
	ctx, stop := context.WithCancel(w.t.Context())
	defer stop() // must run before killing.Wait
	relayRand, consumerRand := rand.New(rand.NewPCG(w.random.Uint64(), 2)), rand.New(rand.NewPCG(w.random.Uint64(), 3))
	killing.Go(func() {
		for sleep(ctx, relayKillInterval/2+time.Duration(relayRand.Int64N(int64(relayKillInterval)))) {
			name := fmt.Sprint("relay", relayRand.IntN(relays))
			w.kill(name)
			w.start("relay", name)
		}
	})
	consumerCtx, stopKillingConsumer := context.WithCancel(ctx)
	defer stopKillingConsumer()
	var consumerDone sync.WaitGroup
	consumerDone.Go(func() {
		for sleep(consumerCtx, consumerKillInterval/2+time.Duration(consumerRand.Int64N(int64(consumerKillInterval)))) {
			w.kill("consumer")
			w.start("consumer", "consumer")
		}
	})
	restarted := make(chan error, restarts)
	var restarting sync.WaitGroup
	for i, from := 0, time.Now(); i < len(order); i += eventsPerAppend {
		for r := range restarts {
			if at := (r + 1) * len(order) / (restarts + 1) / eventsPerAppend * eventsPerAppend; i == at {
				restarting.Wait()
				if r == restarts-1 {
					stopKillingConsumer()
					consumerDone.Wait()
				}
				restarting.Go(func() { restarted <- w.server.Restart() })
			}
		}
		w.append(order[i:min(i+eventsPerAppend, len(order))])
		sleep(ctx, time.Until(from.Add(time.Duration(i)*time.Second/appendRate)))
	}
	restarting.Wait()
	for range restarts {
		if err := <-restarted; err != nil {
			w.t.Fatal(err)
		}
	}
}

// appendWithoutFaults appends one round of events while nothing is killed.
func (w *torture) appendWithoutFaults() {
	from := time.Now()
	for i := 0; i < calmEvents(); i += eventsPerAppend {
		var indexes []int
		for j := range eventsPerAppend {
			indexes = append(indexes, (i+j)%streams)
		}
		w.append(indexes)
		sleep(w.t.Context(), time.Until(from.Add(time.Duration(i)*time.Second/appendRate)))
	}
}

// append adds one event to each of the given streams, in a single append. A stream may be listed twice.
func (w *torture) append(indexes []int) {
	events := map[int][]eventstore.EventData{}
	before := map[int]int64{}
	for _, s := range indexes {
		if _, known := before[s]; !known {
			before[s] = w.versions[s]
		}
		w.versions[s]++
		data, err := catalog.Encode(counted{Key: streamKey(s), N: w.versions[s]})
		if err != nil {
			w.t.Fatal(err)
		}
		events[s] = append(events[s], data)
	}
	var writes []eventstore.Write
	for s, list := range events {
		expected := eventstore.NoStream
		if before[s] > 0 {
			expected = eventstore.Exactly(eventstore.Version(before[s]))
		}
		writes = append(writes, eventstore.To(eventstore.NewStreamID(category, streamKey(s)), expected, list...))
	}
	if _, err := w.store.Append(w.t.Context(), writes...); err != nil {
		w.t.Fatal(err)
	}
	w.appended += len(indexes)
}

func streamKey(stream int) string { return fmt.Sprintf("%04d", stream) }

func (w *torture) start(kind, name string) {
	r := role{Kind: kind, Name: name, Database: w.pool.Config().ConnString(), Broker: w.server.Address()}
	run := startChild
	if w.clients.InProcess {
		run = w.clients.startInProcess
	}
	p, err := run(r, w.logPath(name))
	if err != nil {
		w.t.Errorf("start %s: %v", name, err)
		return
	}
	w.mu.Lock()
	w.running[name] = p
	w.mu.Unlock()
}

func (w *torture) logPath(name string) string { return filepath.Join(w.dir, name+".log") }

func (w *torture) kill(name string) {
	w.mu.Lock()
	p := w.running[name]
	w.mu.Unlock()
	if p != nil {
		p.kill()
	}
}

// killAll kills every process, and logs the end of its output if the test has failed.
func (w *torture) killAll() {
	for name, p := range w.running {
		p.kill()
		if w.t.Failed() {
			w.t.Logf("the log of %s ends with:\n%s", name, logTail(p.log))
		}
	}
}
