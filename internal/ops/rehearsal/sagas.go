package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const instanceColumns = `s.saga, s.key, s.run, s.version, s.state, s.stuck, s.stuck_step, s.content_type, s.data, s.progress`

// unfinishedSQL selects the instances that can still receive an input. $1 lists sagas to omit, and $2 is a tenant or empty.
const unfinishedSQL = `
SELECT ` + instanceColumns + ` FROM {schema}.sagas s WHERE s.ended_at IS NULL AND s.saga <> ALL ($1::text[]) AND $2::text IN ('', s.tenant)
UNION ALL
SELECT ` + instanceColumns + ` FROM {schema}.sagas s WHERE s.ended_at IS NOT NULL AND s.saga <> ALL ($1::text[]) AND $2::text IN ('', s.tenant)
   AND ` + flow.OpenAfterEndSQL

// bufferInstances limits the instances whose keys are loaded together.
const bufferInstances = 500

type sagaVersion struct {
	name    string
	version int
}

// sagaResult collects the instances of one version.
type sagaResult struct {
	Part
	machine flow.Machine // nil if the version is not registered
	cause   string       // why the first instance is stranded
}

type storedInstance struct {
	flow.Instance
	contentType    string
	data, progress []byte
}

// sagas restores every unfinished instance. It cannot replay one, because history keeps no results of calls.
func (r *run) sagas(ctx context.Context) (parts []Part, _ error) {
	results := map[sagaVersion]*sagaResult{}
	for _, s := range r.Sagas {
		if s.Machine == nil {
			parts = append(parts, Part{Kind: "reactor", Name: s.Reactor.Name(), Version: s.Version(), NotCompared: "its commands"})
			continue
		}
		results[sagaVersion{s.Machine.Name(), s.Version()}] = &sagaResult{machine: s.Machine}
	}
	err := pgx.BeginTxFunc(ctx, r.Pool, pgsql.SnapshotTx(), func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, pgsql.Expand(unfinishedSQL, r.Schema), pgsql.NotNull(r.RetiredSagas), r.Tenant)
		return r.restoreAll(rows, results)
	})
	if err != nil {
		return nil, fmt.Errorf("sagas: %w", err)
	}
	byName := func(a, b sagaVersion) int { return cmp.Or(cmp.Compare(a.name, b.name), a.version-b.version) }
	for _, v := range slices.SortedFunc(maps.Keys(results), byName) {
		parts = append(parts, results[v].describe(v, r.Accept))
	}
	return parts, nil
}

func (r *run) restoreAll(rows pgx.Rows, results map[sagaVersion]*sagaResult) error {
	defer rows.Close()
	var buffer []storedInstance
	var size int
	for rows.Next() {
		var i storedInstance
		err := rows.Scan(&i.Saga, &i.Key, &i.Run, &i.Version, &i.State, &i.Stuck.Reason, &i.Stuck.Step, &i.contentType, &i.data, &i.progress)
		if err != nil {
			return err
		}
		personal.Expect(i.data)
		buffer = append(buffer, i)
		size += len(i.data) + len(i.progress)
		if len(buffer) < bufferInstances && size < pagesize.Bytes {
			continue
		}
		if err := r.restore(buffer, results); err != nil {
			return err
		}
		buffer = buffer[:0]
		size = 0
	}
	if err := rows.Err(); err != nil {
		return err
	}
	return r.restore(buffer, results)
}

func (r *run) restore(instances []storedInstance, results map[sagaVersion]*sagaResult) error {
	for _, i := range instances {
		v := sagaVersion{i.Saga, i.Version}
		if results[v] == nil {
			results[v] = &sagaResult{}
		}
		result := results[v]
		result.Checked++
		cause, err := r.whyStranded(result.machine, i)
		if err != nil {
			return err
		}
		if cause != "" {
			result.affect(i.Key)
			result.cause = cmp.Or(result.cause, cause)
		}
	}
	r.instances.Add(int64(len(instances)))
	return nil
}

// whyStranded returns "" if m can advance the instance.
func (r *run) whyStranded(m flow.Machine, i storedInstance) (cause string, _ error) {
	if m == nil {
		return "this version is not registered", nil
	}
	defer func() {
		if recover() != nil {
			cause = "decoding a state panicked"
		}
	}()
	err := m.Restore(&i.Instance, i.data, i.contentType, i.progress)
	if err == nil && r.StrictFields {
		err = i.PossibleMisread
	}
	if viewcheck.IsMissingKey(err) {
		return "", err
	} else if err != nil {
		return "a state cannot be read: " + causeOf(err, personal.IsEnvelope(i.data)), nil
	}
	if checker, ok := m.(interface{ Mismatch(*flow.Instance) error }); ok {
		if err := checker.Mismatch(&i.Instance); err != nil {
			return causeOf(err, false), nil // it names only the instance and its step
		}
	}
	return "", nil
}

func (s *sagaResult) describe(v sagaVersion, accept []string) Part {
	s.Kind = "saga"
	s.Name = v.name
	s.Version = v.version
	s.Summary = count(s.Checked, "unfinished instance") + " can continue"
	if s.Affected > 0 {
		slices.Sort(s.Keys)
		s.Summary = fmt.Sprintf("%d of %d unfinished instances are stranded%s; %s", s.Affected, s.Checked, s.examples(), s.cause)
		s.flag(sagaStranded, "register this version unchanged until its instances have finished", accept)
	}
	return s.Part
}
