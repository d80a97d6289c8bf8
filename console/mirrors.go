package console

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/projection/admin"
)

const failedRowsPerPage = 50

// markCount formats a count of a mirror's rows, with a plus sign if counting stopped at its limit.
func markCount(n int64) string {
	if n >= mirror.MaxCounted {
		return number(n) + "+"
	}
	return number(n)
}

func readMirrors(ctx context.Context, r *request) (overview.Reading, error) {
	reading, err := r.console.monitor.Read(ctx, r.pool, r.schema)
	if err == nil && len(reading.Mirrors) == 0 { // a reading leaves out what it cannot read
		_, err = mirror.List(ctx, r.pool, r.schema)
	}
	return reading, err
}

func mirrorsPage(ctx context.Context, r *request) (page, error) {
	reading, err := readMirrors(ctx, r)
	return page{Template: "mirrors", Title: "Mirrors", Subtitle: "Each sends the rows of a view to another system, its target.", Data: reading.Mirrors}, err
}

type mirrorView struct {
	overview.Mirror
	Problems []overview.Problem
	Rows     []mirror.FailedRow
	Pager    pager
	History  []activity
}

func readMirror(ctx context.Context, r *request) (v mirrorView, err error) {
	reading, err := readMirrors(ctx, r)
	if err != nil {
		return v, err
	}
	i := slices.IndexFunc(reading.Mirrors, func(m overview.Mirror) bool { return m.Name == r.param("name") })
	if i < 0 {
		return v, notFound("No mirror named %q is installed.", r.param("name"))
	}
	v.Mirror = reading.Mirrors[i]
	v.Problems = slices.DeleteFunc(reading.ProblemsForScripts(), func(p overview.Problem) bool { return p.Subject.Mirror != v.Name })
	actions, err := admin.New(r.pool, r.schema).History(ctx, mirror.Ref{Name: v.Name}.HistoryName())
	for _, a := range actions {
		v.History = append(v.History, projectionActivity(a))
	}
	return v, err
}

func mirrorPage(ctx context.Context, r *request) (page, error) {
	v, err := readMirror(ctx, r)
	if err != nil {
		return page{}, err
	}
	r.hideErrors(&v.LastError.Error)
	v.Rows, err = mirror.Ref{Store: r.schema, Name: v.Name}.FailedRows(ctx, r.pool, r.tenant(), r.param("after"), failedRowsPerPage+1)
	next := ""
	if len(v.Rows) > failedRowsPerPage {
		v.Rows, next = v.Rows[:failedRowsPerPage], v.Rows[failedRowsPerPage-1].ID
	}
	v.Pager = r.pager("after", next)
	resend := button{Label: "Resend", URL: link("mirror-resend", "name", v.Name)}
	return page{Template: "mirror", Title: v.Name, Badge: string(v.State), Actions: []button{resend}, Data: v}, err
}

func resendMirror(ctx context.Context, r *request) (action, error) {
	v, err := readMirror(ctx, r)
	if err != nil {
		return action{}, err
	}
	a := action{
		Title: "Resend all rows of " + v.Name + "?", Button: "Resend", Back: link("mirror", "name", v.Name),
		Text: "The workers send every row of the view again, for example to refill an emptied index. Nothing is removed from the target. " +
			"Erasures and WaitFor wait until this copy has ended. Failed rows need no resend: they are retried automatically.",
		Facts: []fact{{"Affects", fmt.Sprintf("All rows of view %s v%d in this database, of every tenant", v.View, v.Version)}},
		State: fmt.Sprint(v.Version),
	}
	if len(v.History) > 0 {
		a.State += v.History[0].At.String()
	}
	if v.CopyAge > 0 {
		a.Facts = append(a.Facts, fact{"Running copy", "It starts again, after " + plural(v.Copied, "row")})
	}
	result := "Resend requested."
	if v.State == overview.NoWorker {
		result += " " + waitsForWorker
	}
	a.Run = func(ctx context.Context, reason string) (string, error) {
		return result, admin.New(r.pool, r.schema).As(r.user.Name, reason).Resend(ctx, v.Name)
	}
	return a, nil
}
