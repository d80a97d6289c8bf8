package laws

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

type wholeStepKind string

const (
	wholeInTurn      wholeStepKind = "in turn"
	wholeAtOnce      wholeStepKind = "at once"
	wholeInterleaved wholeStepKind = "interleaved"
	wholeRebuilt     wholeStepKind = "during a rebuild"
)

type wholeStep struct {
	Kind    wholeStepKind
	Appends []wholeAppend
}

func wholeSteps(kinds ...wholeStepKind) *rapid.Generator[[]wholeStep] {
	appends := rapid.Custom(func(t *rapid.T) wholeAppend {
		return wholeAppend{
			Events:  rapid.SampledFrom([]int{2, 9, 3, 70, 1, 12, 130, 600}).Draw(t, "events"),
			Streams: rapid.IntRange(1, 9).Draw(t, "streams"),
			Tenant:  rapid.IntRange(0, 1).Draw(t, "tenant"),
			Fault:   rapid.SampledFrom([]wholeFault{4: wholeError, wholeLasting, wholeOutage, wholeDisconnect, ""}).Draw(t, "fault"),
			Shares:  rapid.Bool().Draw(t, "shares a stream"),
			Commit:  rapid.SampledFrom([]wholeCommit{wholeInApp, wholeSingle, wholeInApp, wholeSingle}).Draw(t, "commit"),
		}
	})
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) wholeStep {
		return wholeStep{rapid.SampledFrom(kinds).Draw(t, "kind"), rapid.SliceOfN(appends, 2, 6).Draw(t, "appends")}
	}), 1, 3)
}

func (w *wholeWorld) play(steps []wholeStep) {
	for _, step := range steps {
		switch step.Kind {
		case wholeInTurn:
			for _, a := range step.Appends {
				a.inTurn = true
				w.append(w.app.Store(), a)
			}
		case wholeInterleaved:
			w.interleave(step.Appends[0], step.Appends[1], func() { w.play([]wholeStep{{wholeInTurn, step.Appends[2:]}}) })
		case wholeAtOnce:
			var callers sync.WaitGroup
			for _, a := range step.Appends {
				callers.Go(func() { w.append(w.app.Store(), a) })
			}
			callers.Wait()
		case wholeRebuilt:
			projections := admin.New(w.pool, "")
			livetest.Check(w.t, projections.Rebuild(w.t.Context(), wholeName(0)))
			w.play([]wholeStep{{wholeAtOnce, step.Appends}})
			w.settle()
			w.readUntilRebuilt(projections)
		}
	}
}

// readUntilRebuilt reads the first projection until its rebuild ends. It fails if the rebuild stands still, but allows it
// any length of time.
func (w *wholeWorld) readUntilRebuilt(projections *admin.Projections) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	stalled := time.AfterFunc(livetest.Timeout, cancel)
	defer stalled.Stop()
	var applied int64
	livetest.Check(w.t, projections.Wait(ctx, wholeName(0), func(status admin.Status) {
		if status.Applied > applied {
			applied = status.Applied
			stalled.Reset(livetest.Timeout)
		}
		w.read(0)
	}))
}

// Law 1: a view shows a commit whole or not at all.
func TestViewShowsAppendsWhole(t *testing.T) {
	check(t, 300, func(rt *rapid.T) {
		program := wholePrograms().Draw(rt, "program")
		backlog := wholeSteps(wholeInTurn, wholeInterleaved, wholeAtOnce).Draw(rt, "before the start")
		live := wholeSteps(wholeInterleaved, wholeAtOnce, wholeInTurn, wholeRebuilt).Draw(rt, "while it runs")
		passed := t.Run("", func(t *testing.T) {
			w := newWholeWorld(t, program, wholeHooks{})
			w.play(backlog)
			w.run()
			w.play(live)
			w.settle()
		})
		if !passed {
			rt.FailNow()
		}
	})
}

const wholeRole = "whole"

// wholeKiller marks the end of each transaction as a crash point.
type wholeKiller struct {
	eventstore.NopObserver
	reach func(point string)
}

func (k wholeKiller) ObserveBatch(eventstore.BatchObservation) { k.reach("batch") }

func wholeChild(ctx context.Context, w livetest.Worker) error {
	var program wholeProgram
	if err := json.Unmarshal([]byte(w.Extra), &program); err != nil {
		return err
	}
	reach := livetest.SignalAt(w.At)
	app, closeApp := program.newApp(w.Pool, wholeHooks{
		logger: slog.New(slog.DiscardHandler), observer: wholeKiller{reach: reach},
		handle: func(context.Context, pgx.Tx, wholePart) error {
			reach("event")
			return nil
		},
		fold: func() { reach("fold") },
	})
	defer closeApp()
	return app.Run(ctx)
}

// killAt runs the program in a process that dies at a crash point.
func (w *wholeWorld) killAt(point string) {
	encoded, err := json.Marshal(w.wholeProgram)
	livetest.Check(w.t, err)
	child := livetest.Spawn(w.t, livetest.Child{DB: w.pool, Role: wholeRole, At: point + ":kill", Options: fmt.Sprint("0 0 ", string(encoded))})
	child.WaitForLine("at ")
	child.Wait()
}

// Repeated deaths in one batch make the next worker search it for a deadly event.
func TestViewShowsAppendsWholeWithKills(t *testing.T) {
	testscale.Long(t)
	check(t, 20, func(rt *rapid.T) {
		program := wholePrograms().Draw(rt, "program")
		program.Projections[0].Form = wholeHandler
		steps := wholeSteps(wholeInTurn, wholeInterleaved, wholeAtOnce).Draw(rt, "appends")
		kills := rapid.SliceOfN(rapid.SampledFrom([]string{"event:3", "event:20", "batch:1", "event:2"}), 3, 3).Draw(rt, "kills")
		passed := t.Run("", func(t *testing.T) {
			w := newWholeWorld(t, program, wholeHooks{})
			w.play(steps)
			for _, at := range kills {
				w.append(w.app.Store(), wholeAppend{Events: 60, Streams: 3}) // enough to reach the crash point
				w.killAt(at)
				for i := range program.Projections {
					w.read(i)
				}
			}
			w.run()
			w.settle()
		})
		if !passed {
			rt.FailNow()
		}
	})
}
