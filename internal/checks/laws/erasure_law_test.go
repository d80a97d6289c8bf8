package laws

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// erasureT gives fixtures the failures and the lifetime of one generated program.
type erasureT struct {
	testing.TB
	program *rapid.T
}

func (t erasureT) Cleanup(f func())                  { t.program.Cleanup(f) }
func (t erasureT) Fatal(args ...any)                 { t.program.Fatal(args...) }
func (t erasureT) Fatalf(format string, args ...any) { t.program.Fatalf(format, args...) }
func (t erasureT) Errorf(format string, args ...any) { t.program.Errorf(format, args...) }

func TestNoQueryReturnsAnErasedValue(t *testing.T) {
	check(t, 100, func(rt *rapid.T) {
		w := erasureOpen(erasureT{t, rt}, erasureDrawProgram(rt))
		for round := range rapid.IntRange(1, min(3, testscale.N(30))).Draw(rt, "rounds") {
			for range rapid.IntRange(0, 2).Draw(rt, "releases") {
				if w.canRetag() {
					w.drawWrites(rt)
					w.retag()
				}
			}
			w.drawWrites(rt)
			if round == 0 || rapid.Bool().Draw(rt, "analyze") {
				w.analyze()
			}
			if round > 0 {
				w.drawChange(rt)
			}
			people, _ := w.drawErasures(rt)
			w.erase(people...)
			w.verify()
		}
	})
}

func TestNoQueryReturnsAnErasedValueWithKills(t *testing.T) {
	testscale.Long(t)
	check(t, 30, func(rt *rapid.T) {
		w := erasureOpen(erasureT{t, rt}, erasureDrawProgram(rt))
		w.drawWrites(rt)
		w.analyze()
		people, requests := w.drawErasures(rt)
		w.stop()
		for _, r := range requests {
			livetest.Check(w, erasing.New(w.pool, "").Start(t.Context(), r))
		}
		role := w.pool.Config().ConnConfig
		job, err := json.Marshal(erasureJob{w.program, role.User, role.Password})
		livetest.Check(w, err)
		for _, n := range rapid.SliceOfN(rapid.IntRange(1, 8), 2, 4).Draw(rt, "kills") {
			child := livetest.Spawn(w, livetest.Child{DB: w.super, Role: "erasure", At: fmt.Sprintf("progress:%d:kill", n), Options: "0 0 " + string(job)})
			livetest.Eventually(w, "the child dies or completes the erasures", func() bool {
				select {
				case <-child.Done():
					child.WaitForLine("at progress")
					return true
				default:
					return livetest.QueryValue[bool](w, w.super, "SELECT bool_and(completed_at IS NOT NULL) FROM daybook.erasures")
				}
			})
			child.Kill()
		}
		w.deploy()
		w.settle()
		w.erase(people...)
		w.verify()
	})
}

func (w *erasureWorld) drawWrites(t *rapid.T) {
	for _, how := range rapid.SliceOfN(rapid.Make[erasureWrite](), 3, 8).Draw(t, "writes") {
		w.write(how)
	}
	w.settle()
}

// drawChange may start a rebuild, which then runs beside the erasures. Or it deploys the next version of the views, a new tag,
// or a rollback past that tag. A new release must not lack the tag.
func (w *erasureWorld) drawChange(t *rapid.T) {
	if w.canRetag() && rapid.IntRange(0, 3).Draw(t, "retag") > 0 {
		w.retag()
	} else if rapid.Bool().Draw(t, "rebuild") {
		livetest.Check(w, admin.New(w.owner, "").Rebuild(w.Context(), "view0"))
		w.analyze()
	} else if rapid.Bool().Draw(t, "next version") {
		w.stop()
		w.program.Version++
		w.program.TagsCalls = w.everTagged
		w.deploy()
		w.settle()
	}
}

// drawErasures condemns some or all of the people who are not erased.
func (w *erasureWorld) drawErasures(t *rapid.T) (people []*erasurePerson, requests []erasure.Request) {
	for _, p := range w.people {
		if p.erased != "" || len(people) > 0 && rapid.Bool().Draw(t, "spared") {
			continue
		}
		kinds := []erasureKind{erasureOfSubject, erasureOfStream}
		if p.tenant != "" && !slices.ContainsFunc(people, func(o *erasurePerson) bool { return o.tenant == p.tenant }) {
			kinds = append(kinds, erasureOfTenant)
		}
		people = append(people, p)
		requests = append(requests, w.condemn(p, rapid.SampledFrom(kinds).Draw(t, "erasure")))
	}
	return people, requests
}

// erasureJob is what a child process runs, and as which role.
type erasureJob struct {
	Program        erasureProgram
	User, Password string
}

// erasureTracer reaches a crash point whenever an erasure is about to store its progress.
type erasureTracer func(point string)

func (reach erasureTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if strings.Contains(query.SQL, ".erasures e SET") || strings.Contains(query.SQL, ".erasures SET") {
		reach("progress")
	}
	return ctx
}

func (erasureTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func erasureChild(ctx context.Context, w livetest.Worker) error {
	var job erasureJob
	if err := json.Unmarshal([]byte(w.Extra), &job); err != nil {
		return err
	}
	cfg := w.Pool.Config()
	cfg.ConnConfig.User, cfg.ConnConfig.Password = job.User, job.Password
	cfg.ConnConfig.Tracer = erasureTracer(livetest.SignalAt(w.At))
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	return job.Program.build(pool).Run(ctx)
}
