package service

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/daybook-go/daybook/bench/child"
)

// Variant selects the program that a process runs.
type Variant int

const (
	Full       Variant = iota // an App with all features, which receives the mix
	ByHand                    // the same commands, views and relay in hand-written pgx
	FortyViews                // an App that receives only postings, with 40 views of them
	OneOfForty                // the same, but 39 of its views are of other events
)

func (v Variant) features() features {
	f := features{tenants: 120, keys: true, smallCache: true}
	switch v {
	case Full, ByHand:
		f.personal = true
		f.relay = true
		f.workflows = true
	case FortyViews:
		f.busyViews = 39
	case OneOfForty:
		f.idleViews = 39
	}
	return f
}

// history is the number of postings with which each account starts.
const history = 5

// Setup describes a process.
type Setup struct {
	Variant Variant
	Process int    // number 0 finds an empty database, and fills it
	APIOnly bool   // it runs no workers
	Primary string // a connection URL
	Keyset  string // the path of a local keyset
}

// Action is the kind of an [Order].
type Action string

const (
	Start    Action = "start"    // run the program of Setup
	Play     Action = "play"     // send Traffic, and answer with Latencies
	Saturate Action = "saturate" // let 32 callers send Traffic.Commands, and answer with Rate
	Settle   Action = "settle"   // wait until the workers are idle, and answer with Totals and Heap
	Verify   Action = "verify"   // compare the database with Totals
)

// Order is the input of [Serve].
type Order struct {
	Action  Action
	Setup   Setup
	Traffic Traffic
	Totals  Totals
}

// Answer is the output of [Serve].
type Answer struct {
	Latencies Latencies
	Rate      float64 // commands a second, until the workers are idle
	Totals    Totals
	Heap      uint64 // live bytes
}

// Latencies are those of one [Traffic].
type Latencies struct {
	// Seen runs from the call of a command until its Reader has the result. For Nobody, it runs from the recording of a
	// posting until a view has committed it.
	Seen []time.Duration
	// Published runs from the recording of an event until the broker has it.
	Published []time.Duration
}

// program is the service, with Daybook or by hand. close is called also after an error of launch.
type program interface {
	launch(context.Context, Setup) error
	play(context.Context, Traffic) (Latencies, error)
	rate(context.Context, load) (float64, error)
	settle(context.Context) error
	totals() Totals
	verify(context.Context, Totals) error
	close() error
}

// Serve carries out the orders of the parent process. The first must be [Start].
func Serve(ctx context.Context) error {
	var p program
	err := child.Serve(func(o Order) (a Answer, err error) {
		switch o.Action {
		case Start:
			p = o.Setup.Variant.program()
			err = p.launch(ctx, o.Setup)
		case Play:
			a.Latencies, err = p.play(ctx, o.Traffic)
		case Saturate:
			a.Rate, err = p.rate(ctx, load{32, o.Traffic.Commands, (*requests).mix})
		case Settle:
			err = p.settle(ctx)
			a.Totals = p.totals()
			a.Heap = liveHeap()
		case Verify:
			err = p.verify(ctx, o.Totals)
		default:
			err = fmt.Errorf("unknown action %q", o.Action)
		}
		return a, err
	})
	if p == nil {
		return err
	}
	return errors.Join(err, p.close())
}

func (v Variant) program() program {
	if v == ByHand {
		return &byHand{features: v.features()}
	}
	return &pacedSite{site: newSite(v.features())}
}

func liveHeap() uint64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its values for one collection
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}
