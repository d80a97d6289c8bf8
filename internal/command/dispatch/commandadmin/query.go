package commandadmin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/store/bulk"
)

// Query selects commands. Its empty fields select all.
type Query struct {
	// State is Queued, Running, Failed, Finished or Done. If it is empty, the failed commands are followed by the
	// unfinished ones.
	State, Type string
	// Tenant selects the commands of one tenant, and Target those that were sent to one target.
	Tenant, Target string
	// Code selects the failed commands with that code. Error selects those whose latest error contains it, in any case.
	Code, Error string
	// Since and Until select the commands that were enqueued at or after the one, and before the other.
	Since, Until time.Time

	// After is the Next of the previous page.
	After string
	// Limit is at most 1,000. Default 50.
	Limit int
}

func (q Query) validate(v bulk.Validator) error {
	const longest = 1000
	return cmp.Or(
		v.Text("type", q.Type, longest, "give the name of a command type"), v.Text("tenant", q.Tenant, longest, "give the name of a tenant"),
		v.Text("target", q.Target, longest, "give a target as it was sent"), v.Text("code", q.Code, longest, "give the code of a failed command"),
		v.Text("error", q.Error, longest, "give a short part of the error"),
		v.That(slices.Contains([]string{"", Queued, Running, Failed, Finished, Done}, q.State), "state", q.State, "is unknown", "use queued, running or failed; a list also takes finished or done"),
		v.That(q.Code == "" || q.State == "" || q.State == Failed, "code", q.Code, "is only known for failed commands", "leave out the state or the code"),
		v.That(q.Until.IsZero() || q.Since.Before(q.Until), "since", q.Since.UTC().Format(time.RFC3339), "is not before the end of the period", "give an earlier time"))
}

// String describes the filter. It leaves out the text of Error, which may be personal data.
func (q Query) String() string {
	var parts []string
	for _, f := range [][2]string{{"type", q.Type}, {"state", q.State}, {"tenant", q.Tenant}, {"target", q.Target}, {"code", q.Code}} {
		if f[1] != "" {
			parts = append(parts, fmt.Sprintf("%s %.200q", f[0], f[1]))
		}
	}
	if q.Error != "" {
		parts = append(parts, "a text in the error")
	}
	if !q.Since.IsZero() {
		parts = append(parts, "enqueued since "+q.Since.UTC().Format(time.RFC3339))
	}
	if !q.Until.IsZero() {
		parts = append(parts, "enqueued before "+q.Until.UTC().Format(time.RFC3339))
	}
	return cmp.Or(strings.Join(parts, ", "), "all commands")
}

// conditions returns the filter for the rows m of failed and unfinished commands, and binds its values to s.
func (q Query) conditions(s *bulk.Query) (all bulk.Conditions) {
	add := func(applies bool, condition string, value any) {
		if applies {
			all = append(all, s.Bind(condition, value))
		}
	}
	add(q.Type != "", "m.type = %s", q.Type)
	add(q.Tenant != "", "m.tenant = %s", q.Tenant)
	add(q.Target != "", targetSQL+" = %s", q.Target)
	add(q.State != "", listedStateSQL+" = %s", q.State)
	add(!q.Since.IsZero(), enqueuedSQL+" >= %s::timestamptz", q.Since)
	add(!q.Until.IsZero(), enqueuedSQL+" < %s::timestamptz", q.Until)
	add(q.Code != "", "m.failed_at IS NOT NULL AND coalesce("+operationSQL("o.code")+", '') = %s", q.Code)
	add(q.Error != "", "strpos(lower(coalesce("+operationSQL("o.reason")+", '')), lower(%s)) > 0", q.Error)
	return all
}

// operationSQL is an expression over the operation o of the row m, or NULL if there is none.
func operationSQL(expression string) string {
	return `(SELECT ` + expression + ` FROM {schema}.operations o WHERE o.id = m.id)`
}

// These repeat what columnsSQL says of a failed or unfinished command, but look up its operation only if they must.
var (
	listedStateSQL = `CASE WHEN m.failed_at IS NOT NULL THEN 'failed'
            WHEN m.running OR m.attempts > 0 OR m.stored IS NULL AND ` + operationSQL("o.state = 'running'") + ` THEN 'running' ELSE 'queued' END`

	// A failed command that is queued again gets a new message, so only its operation knows when it was first enqueued.
	enqueuedSQL = `CASE WHEN m.retried THEN coalesce(` + operationSQL("o.accepted_at") + `, m.recorded_at) ELSE m.recorded_at END`
)
