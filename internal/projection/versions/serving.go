package versions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Serving returns the build that a program with the given version reads. builds must belong to one projection. It
// reports false if no build is both complete and readable by that program.
func Serving(builds []Build, version int) (Build, bool) {
	own, known := Find(builds, version)
	active, found := ActiveOf(builds)
	switch {
	case !known:
		return active, found && active.Complete
	case own.Role == Active:
		return own, own.Complete
	case own.IsView():
		if own.Role == Building && own.Target < 0 || own.Role == Retired && own.Complete && own.keepsUpWith(active) {
			return own, true
		}
		return active, found && active.Complete && own.fitsRowsOf(active) && Compatible(own, active)
	case len(own.Tables) > 0:
		return active, active.Complete && containsAll(active.Tables, own.Tables)
	case own.Role == Retired && own.State == "paused" && found: // the successor has taken over its tables
		return active, true
	}
	return own, true
}

func (b Build) keepsUpWith(active Build) bool {
	if b.IsInline() {
		rollout := b.Problem == outdatedProblem && active.Live // old replicas keep their own rows, as with an asynchronous view
		return b.UsesQueue && (!b.HasPending || b.Live && (!b.Stalled() || rollout))
	}
	// A checkpoint says nothing about the backlogs of tenants, and a reader's role need not see those.
	mayHaveBacklog := strings.HasPrefix(b.Fingerprint, control.PerTenantView)
	return b.Live && b.State == "running" || !active.IsInline() && !mayHaveBacklog && b.Checkpoint >= active.Checkpoint
}

func containsAll(have, want []string) bool {
	return !slices.ContainsFunc(want, func(s string) bool { return !slices.Contains(have, s) })
}

// hasColumns compares the fingerprints of two views. It reports whether the first has the key and all columns of the second.
func hasColumns(have, want string) bool {
	split := func(fingerprint string) (keys, values []string) {
		columns, _, _ := strings.Cut(fingerprint, " in schema ")
		for column := range strings.SplitSeq(columns, ", ") { // a name from a db tag has no comma
			if strings.HasSuffix(column, " key") {
				keys = append(keys, column)
			} else {
				values = append(values, column)
			}
		}
		return keys, values
	}
	haveKeys, haveValues := split(have)
	wantKeys, wantValues := split(want)
	return slices.Equal(haveKeys, wantKeys) && !slices.ContainsFunc(wantValues, func(column string) bool {
		return !slices.Contains(haveValues, column) && !slices.Contains(haveValues, strings.TrimSuffix(column, " null"))
	})
}

// ServingSQL selects version $2 of projection $1, and the projection's active version. Every read during a rebuild runs
// this query, so it selects only the columns that [Serving] needs. A version that an earlier release installed may have
// no row in projection_versions, and then counts as active.
var ServingSQL = `
SELECT c.version, c.kind, c.fingerprint, c.state, coalesce(v.role, 'active'), coalesce(v.intent, ''), coalesce(v.home, ''), v.tables, v.fields,
       coalesce(v.target, 0), coalesce(s.floor, v.backfilled, 0), v.tracked IS TRUE, s.owners,
       (v.seen_until > clock_timestamp()) IS TRUE OR s.owners IS NOT NULL,
       coalesce(v.problem, ''), v.tracked IS TRUE AND v.role = 'retired'
       AND (SELECT min(p.position) FROM {schema}.projection_pending p WHERE p.consumer = c.consumer AND p.version = c.version) IS NOT NULL,
       v.generation::text, coalesce(v.compatible_with, 0)
  FROM {schema}.consumers c LEFT JOIN {schema}.projection_versions v USING (consumer, version),
       LATERAL (SELECT min(g.floor) AS floor,
                       array_agg(g.owner) FILTER (WHERE ` + registry.HasWorkerSQL("g") + `) AS owners
                  FROM {schema}.segments g WHERE g.consumer = c.consumer AND g.version = c.version) s
 WHERE c.consumer = $1 AND (c.version = $2 OR v.role = 'active')`

// CollectServing reads the result of [ServingSQL].
func CollectServing(rows pgx.Rows) ([]Build, error) {
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Build, err error) {
		var generation uuid.NullUUID
		err = row.Scan(&b.Version, &b.Kind, &b.Fingerprint, &b.State, &b.Role, &b.Intent, &b.Home, &b.Tables, &b.Fields, &b.Target, &b.Checkpoint,
			&b.UsesQueue, &b.Owners, &b.Live, &b.Problem, &b.HasPending, &generation, &b.CompatibleWith)
		b.Generation = generation.UUID
		b.Complete = b.Checkpoint >= b.Target
		return b, err
	})
}

// SameGenerationSQL returns a query without columns that has a row unless b was restarted or dropped after it was read.
func SameGenerationSQL(store string, b Build) string {
	return pgsql.Expand("SELECT WHERE EXISTS (SELECT FROM {schema}.projection_versions WHERE generation = '"+b.Generation.String()+"')", store)
}

// EmptiedSQL returns the condition that a version is neither active nor complete, as after an erasure has emptied it.
func EmptiedSQL(store, name string, version int) string {
	return pgsql.Expand(`EXISTS (SELECT FROM {schema}.projection_versions v WHERE role <> 'active' AND target > backfilled
   AND target > (SELECT coalesce(min(floor), 0) FROM {schema}.segments s WHERE s.consumer = v.consumer AND s.version = v.version)`, store) +
		fmt.Sprintf(" AND consumer = E'%s' AND version = %d)", literalEscapes.Replace(name), version)
}

var literalEscapes = strings.NewReplacer(`\`, `\\`, "'", "''")

// Rebuilding is the health state of a projection whose build is under way.
const Rebuilding = "rebuilding"

// Blocked returns why b needs an operator, or "".
func (b Build) Blocked() string {
	if b.State != "running" {
		return strings.TrimSuffix(b.State+": "+b.Reason, ": ")
	}
	if b.Problem == outdatedProblem {
		return ""
	}
	return b.Problem
}

// AwaitsNewerCode gives the cause and the remedy for a build that is Outdated.
const AwaitsNewerCode = registry.NeedsNewerCode + ": deploy the release that wrote its next event"

// Automatic reports whether b is active, or will become active without further action by an operator.
func (b Build) Automatic() bool { return b.Role == Active || b.Intent == Auto || b.Intent == Requested }

// Unfinished returns the shadow of a version if there is one, and otherwise the version's own build. It reports whether
// the returned build still has to catch up or become active.
func Unfinished(builds []Build, version int) (Build, bool) {
	if shadow, found := Find(builds, registry.Ref{Version: version}.Shadow().Version); found {
		return shadow, true
	}
	own, found := Find(builds, version)
	active, _ := ActiveOf(builds)
	switch {
	case !found || own.Overwritten:
		return own, false
	case own.Role == Active:
		return own, !own.Complete
	case own.Intent == Requested || own.Version > active.Version:
		return own, own.Intent != Rejected
	}
	return own, own.Intent == Auto && !active.Live && active.State != "paused" // a rollback by deployment: the higher, active version no longer runs
}

// MayReturn reports whether b is about to become active again because the higher, active version has lost its workers,
// as after a rollback of the deployment. It looks at leases instead of heartbeats, because a stopping process releases
// its leases at once, whereas its heartbeat has to expire.
func MayReturn(builds []Build, b Build) bool {
	active, _ := ActiveOf(builds)
	return b.Intent == Auto && !b.Overwritten && b.Version < active.Version &&
		!active.IsInline() && active.State == "running" && len(active.Owners) == 0
}

// isReadable reports whether a program with the given version can read its projection.
func isReadable(builds []Build, version int) bool {
	own, known := Find(builds, version)
	_, readable := Serving(builds, version)
	return readable || !known || !own.IsView() && len(own.Tables) == 0 // a handler projection without Tables is always readable
}

// Health reports the rebuild state of a projection for a program with the given version. Component is left empty.
//
// The projection is unready only while reads fail and will recover without help. A state that needs an operator or a
// worker is reported as degraded instead, because it affects all replicas alike.
func Health(builds []Build, version int) eventstore.Health {
	own, _ := Find(builds, version)
	readable := isReadable(builds, version)
	b, unfinished := Unfinished(builds, version)

	h := eventstore.Health{Ready: true, State: parking.Degraded}
	switch {
	case (unfinished || b.Role == Active && b.IsInline()) && b.Blocked() != "":
		h.Reason = "the build is blocked: " + b.Blocked()
	case own.IsInline() && (own.Outdated || b.Outdated): // an asynchronous build has workers, which report this
		h.Reason = AwaitsNewerCode
	case !unfinished && readable:
		h.State = "running"
	case !readable && !(unfinished && b.Automatic()):
		h.Reason = fmt.Sprintf("reads fail because this version is not active: run `%s`, or deploy the active version",
			safetext.Command("daybook projection switch %s %d", own.Name, version))
	case !b.Live:
		h.Reason = "the build has no worker: start a process that runs this version"
	case !readable:
		h.Ready, h.State, h.Reason = false, Rebuilding, "reads fail until the build has caught up: see `"+safetext.Command("daybook projection show %s", own.Name)+"`"
	default:
		h.State, h.Reason = Rebuilding, "see `"+safetext.Command("daybook projection show %s", own.Name)+"`"
	}
	return h
}
