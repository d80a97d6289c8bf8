package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSuspicionsChangeAnExitCodeOnlyOnRequest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('saga-payout', 1, 'saga');
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, owner, expires_at)
VALUES ('saga-payout', 1, 0, 0, 63, 'web', now() + interval '1 day')`)
	recorded := func(fields string) string {
		return `INSERT INTO daybook.findings (program, wiring, kind, checked_at, list) VALUES ('shop', '', 'audit', now(), '[{` + fields + `}]')`
	}
	dropped := func(cause string) string {
		return `INSERT INTO daybook.saga_drops (saga, cause, type, routing, accepted, count) VALUES ('payout', '` + cause + `', 'asked', '', false, 1)`
	}
	commands := []string{"check --findings", "check --findings --fail-on suspicion", "status --fail-on warning,findings", "status --fail-on suspicion"}
	const suspected, risky, proven = "0103", "1100", "1133" // the exit codes of those commands
	for sql, want := range map[string]string{
		recorded(`"code": "new-check", "suspicion": true`):                   suspected,
		recorded(`"code": "new-check", "suspicion": true, "accepted": true`): "0000",
		recorded(`"code": "deletion-unchecked"`):                             risky,
		recorded(`"code": "renamed-job", "guess": true`):                     risky,
		recorded(`"code": "view-differs-from-replay"`):                       proven,
		dropped("item"):      suspected,
		dropped("unmatched"): suspected,
		dropped("start"):     "0000", // only earlier releases counted it
	} {
		livetest.Exec(t, pool, "DELETE FROM daybook.findings; DELETE FROM daybook.saga_drops; "+sql)
		var got string
		for _, command := range commands {
			out, err := run(t, append(strings.Fields(command), "--database", pool.Config().ConnString())...)
			got += fmt.Sprint(exitCode(err))
			if shown := strings.Contains(out, "SUSPICION: ") || strings.Contains(out, "a suspicion"); shown != (want == suspected) {
				t.Errorf("%s\n%s shows a suspicion: %t:\n%s", sql, command, shown, out)
			}
		}
		if got != want {
			t.Errorf("%s\n%q exit with %s, want %s", sql, commands, got, want)
		}
	}
}

func TestFailOnAKindOfSuspicion(t *testing.T) {
	t.Parallel()
	for kind, want := range map[overview.Kind]bool{overview.NotCompleting: true, overview.NotSucceeding: true, overview.ProcessFailing: true, overview.Lagging: false} {
		flags := statusFlags{failOn: []string{"warning", string(kind)}}
		err := flags.failure(overview.Reading{Problems: []overview.Problem{{Kind: kind, Severity: overview.Info, Suspicion: true}}})
		if (err != nil) != want {
			t.Errorf("%s: got %v, want a failure: %t", kind, err, want)
		}
	}
}

func TestCheckRefusesAFailOnWithoutEffect(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{"check --fail-on suspicion": "add --findings", "check --findings --fail-on lag": `"lag": use suspicion`} {
		_, err := run(t, strings.Fields(command)...)
		wantContains(t, fmt.Sprint(err), want)
	}
}
