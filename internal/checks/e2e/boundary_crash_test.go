package e2e_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Two processes of 32 callers compete for seats and addresses. Each is killed several times while its callers and
// workers are busy.
func TestBoundariesAndUniqueKeysSurviveKills(t *testing.T) {
	testscale.Long(t)
	steps := max(20, testscale.N(200))
	kills := steps/10 + 1 // of each process, after 5 answers per caller
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "CREATE TABLE published (id text)")
	app := newCampus(pool, nil)
	t.Cleanup(app.Close)
	livetest.Check(t, app.Migrate(t.Context()))

	r := &campusRun{t: t, answers: map[string]string{}, counts: map[string]int{}}
	var processes [2]*livetest.Process
	var lives [2]int
	for running := true; running; {
		running = false
		for p, process := range processes {
			switch {
			case process != nil && !hasExited(process):
			case lives[p] > kills:
				continue
			default:
				at := fmt.Sprintf("answer:%d:kill", 5*campusCallers)
				if lives[p]++; lives[p] > kills {
					at = ""
				}
				processes[p] = livetest.Spawn(t, livetest.Child{DB: pool, Role: campusRole, At: at, Options: r.options(p, steps), OnLine: r.record})
			}
			running = true
		}
		livetest.Eventually(t, "a process exits", func() bool {
			exited := [2]bool{hasExited(processes[0]), hasExited(processes[1])}
			return exited[0] && exited[1] || exited[0] && lives[0] <= kills || exited[1] && lives[1] <= kills
		})
	}

	t.Log(r.counts)
	if len(r.answers) != 2*campusCallers*steps || r.counts["at answer"] != 2*kills {
		t.Fatalf("%d answers and %d kills, want %d and %d", len(r.answers), r.counts["at answer"], 2*campusCallers*steps, 2*kills)
	}
	for _, kind := range []string{"retry", "repeat of a lost answer", errCourseFull.Error(), errStudentBusy.Error(), eventstore.ErrTaken.Error()} {
		if r.counts[kind] == 0 {
			t.Errorf("the run had no %q", kind)
		}
	}
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, app)))
	checkCampus(t, app, pool, r.answers)
}

func hasExited(p *livetest.Process) bool {
	select {
	case <-p.Done():
		return true
	default:
		return false
	}
}

// campusRun collects the output of all child processes.
type campusRun struct {
	t       *testing.T
	mu      sync.Mutex
	last    [2 * campusCallers]int // each caller's latest step with an answer
	answers map[string]string      // by idempotency key
	counts  map[string]int
}

// options makes each caller start with its last answered command, which must get the same answer again.
func (r *campusRun) options(process, steps int) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	options := fmt.Sprint("0 0 ", process*campusCallers, steps)
	for _, step := range r.last[process*campusCallers:][:campusCallers] {
		options += fmt.Sprint(" ", step)
	}
	return options
}

func (r *campusRun) record(line string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	var caller, step int
	var outcome string
	var repeated bool
	if _, err := fmt.Sscanf(line, "answer %d %d %q %t", &caller, &step, &outcome, &repeated); err != nil {
		r.counts[line]++
		return true
	}
	key := campusKey(caller, step)
	if earlier, known := r.answers[key]; !known {
		r.counts[outcome]++
		if repeated {
			r.counts["repeat of a lost answer"]++
		}
	} else if outcome != earlier || !repeated {
		r.t.Errorf("command %s: answered %q, and then %q with Repeated %t", key, earlier, outcome, repeated)
	}
	r.answers[key], r.last[caller] = outcome, step
	return true
}

// checkCampus replays the log without tags or boundaries, and compares the result with everything else that is stored.
func checkCampus(t *testing.T, app *daybook.App, pool *pgxpool.Pool, answers map[string]string) {
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	seats, courses, effects := map[string]int{}, map[string]int{}, map[string]int{}
	owners, emails := map[string]eventstore.StreamID{}, map[eventstore.StreamID]string{}
	var ids, tags []string
	for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		position := e.Position.Ordinal()
		tag := func(kind, name, value string) {
			tags = append(tags, fmt.Sprintf("%d|%s|%s|%s|%s|{%s}", position, kind, name, value, e.Stream, e.Type))
		}
		count := func(key, course, student string, change int) {
			effects[key]++
			seats[course] += change
			courses[student] += change
			if seats[course] > campusSeats || courses[student] > campusCourses {
				t.Errorf("position %d: course %s has %d students, and student %s has %d courses", position, course, seats[course], student, courses[student])
			}
			tag("tag", "course", course)
			tag("tag", "student", student)
		}
		catalog := seatEvents
		if e.Stream.Category == loginType.Category() {
			catalog = loginEvents
		}
		event, err := catalog.Decode(e)
		livetest.Check(t, err)
		switch event := event.(type) {
		case seatTaken:
			if event.Seats != seats[event.Course] || event.Courses != courses[event.Student] {
				t.Errorf("position %d: stale decision %+v: the counts were %d and %d", position, event, seats[event.Course], courses[event.Student])
			}
			count(event.Key, event.Course, event.Student, 1)
		case seatFreed:
			count(event.Key, event.Course, event.Student, -1)
		case emailChanged:
			effects[event.Key]++
			delete(owners, emails[e.Stream])
			if owner, held := owners[event.Email]; held {
				t.Errorf("position %d: %s claims %s, which %s holds", position, e.Stream, event.Email, owner)
			}
			owners[event.Email], emails[e.Stream] = e.Stream, event.Email
			tag("release all", "email", "")
			tag("claim", "email", event.Email)
		}
		ids = append(ids, e.ID.String())
	}

	for key, outcome := range answers {
		if n := effects[key]; n > 1 || (n == 1) != (outcome == "done") {
			t.Errorf("command %s was answered %q, and has %d events", key, outcome, n)
		}
	}
	for email, want := range owners {
		if got, _, err := campusEmail.Owner(t.Context(), app.Store(), email); err != nil || got != want {
			t.Errorf("the owner of %s is %s, want %s; error %v", email, got, want, err)
		}
	}
	for course, want := range seats {
		if got, err := seatsView.Get(t.Context(), pool, course); err != nil || got != want {
			t.Errorf("the view has %d students in course %s, want %d; error %v", got, course, want, err)
		}
	}
	wantRows := func(sql string, want []string) {
		got := livetest.QueryColumn[string](t, pool, sql)
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			i := 0
			for i < min(len(got), len(want)) && got[i] == want[i] {
				i++
			}
			t.Errorf("%s: %d rows, want %d; first difference: %q, want %q", sql, len(got), len(want), got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
	wantRows("SELECT concat_ws('|', position, kind, name, value, stream_id, types) FROM daybook.event_tags", tags)
	wantRows("SELECT name || ' ' || value FROM daybook.event_tags WHERE value <> '' GROUP BY name, value HAVING count(DISTINCT key) > 1", nil)
	wantRows("SELECT DISTINCT id FROM published", ids)
}
