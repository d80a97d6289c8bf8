package erasure

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// maxFiltered is the largest number of subjects for which the database filters payloads. The cost of filtering grows
// with each subject, while the cost of reading all personal payloads is constant.
const maxFiltered = 8

// maxSearches is the largest number of tenants that are searched one by one. More share one search of the whole store,
// because each search reads some tables in full. The SQL functions erase_all_copies and delete_streams do the same.
const maxSearches = 16

// scan searches the data of the subjects' tenants, or the whole store if it has none, and
// marks the projections that consume their events.
func (e *Erasures) scan(ctx context.Context, tx pgx.Tx, subjects []string) error {
	var gathering bool
	if err := tx.QueryRow(ctx, e.sql(gatheringSQL), subjects, gatherTime.Seconds()).Scan(&gathering); err != nil || gathering && len(subjects) < maxBatch {
		return err
	}
	subjects, deletions, _ := splitDeletions(subjects)
	if err := e.scanDeletions(ctx, tx, deletions); err != nil || len(subjects) == 0 {
		return err
	}
	var digest string // read first, so that a tag added during the scan makes the erasure outdated
	var hasTenants bool
	err := tx.QueryRow(ctx, e.sql("SELECT "+shapecheck.PersonalDigestSQL+", "+tenantsql.HasTenantsSQL)).Scan(&digest, &hasTenants)
	if err != nil {
		return err
	}
	found, err := e.find(ctx, tx, subjects, hasTenants)
	if err != nil {
		return err
	}
	return e.saveScan(ctx, tx, found, digest)
}

// find returns the occurrences of each subject.
func (e *Erasures) find(ctx context.Context, tx pgx.Tx, subjects []string, hasTenants bool) (map[string]*occurrences, error) {
	if err := eventlog.RequireAll(ctx, tx, e.schema); err != nil { // a detached table partition may hide the subjects
		return nil, err
	}
	tags, err := e.readTags(ctx, tx)
	if err != nil {
		return nil, err
	}
	found := map[string]*occurrences{}
	for tenant, subjects := range groupByTenant(subjects, hasTenants) {
		s := search{tags: tags, found: map[string]*occurrences{}, hasTenants: hasTenants}
		if err := e.search(ctx, tx, s, tenant, subjects); err != nil {
			return nil, err
		}
		maps.Copy(found, s.found)
	}
	return found, eventlog.RequireAll(ctx, tx, e.schema) // a table partition may have been detached during the scan
}

// groupByTenant returns the subjects of each search. The search of the tenant "" reads the whole store.
func groupByTenant(subjects []string, hasTenants bool) map[string][]string {
	groups := map[string][]string{}
	for _, subject := range subjects {
		tenant, _, _ := tenancy.Split(subject)
		groups[tenant] = append(groups[tenant], subject)
	}
	if !hasTenants || len(groups) > maxSearches {
		return map[string][]string{"": subjects}
	}
	return groups
}

// search fills in s.found for the subjects of a tenant.
func (e *Erasures) search(ctx context.Context, tx pgx.Tx, s search, tenant string, subjects []string) error {
	var traces [][]byte
	for _, subject := range subjects {
		s.found[subject] = &occurrences{streams: map[string]bool{}, types: map[string]bool{}, cleartext: map[clearField]int64{}}
		if len(subjects) <= maxFiltered {
			traces = append(traces, personal.Traces(s.short(subject))...)
		}
	}
	args := []any{s.tags.names(), traces}
	var tenantSQL string
	if tenant != "" {
		tenantSQL = "$3::text"
		args = append(args, tenant)
	}
	if err := e.eachPayload(ctx, tx, s.add, payloadsSQL(tenantSQL), args...); err != nil {
		return err
	}
	if err := e.searchDelayed(ctx, tx, s, tenant); err != nil {
		return err
	}
	streams := s.subjectsByStream()
	if len(streams) == 0 {
		return nil
	}
	add := func(p payload) { s.addUnnamed(p, streams[p.stream]) }
	return e.eachPayload(ctx, tx, add, streamsSQL, s.tags.names(), slices.Collect(maps.Keys(streams)))
}

// searchDelayed adds the commands of saga.After. Their type is inside the state, so payloadsSQL does not select them.
func (e *Erasures) searchDelayed(ctx context.Context, tx pgx.Tx, s search, tenant string) error {
	sql, args := "SELECT '"+shape.Command+"', '', '', 0, tenant, data FROM {schema}.sagas WHERE kind = 'after'", []any{}
	if tenant != "" {
		sql, args = sql+" AND "+tenantsql.SagaRowsSQL("$1::text"), append(args, tenant)
	}
	return e.eachPayload(ctx, tx, func(p payload) {
		var delayed shapecheck.WaitingCommand
		if eventstore.Msgpack.Unmarshal(p.data, &delayed) == nil { // restoring the instance reports a malformed state
			p.name, p.data = delayed.Type, delayed.Data
			s.add(p)
		}
	}, sql, args...)
}

// gatheringSQL is true while a scan should wait for other erasures that could share it.
const gatheringSQL = `
SELECT EXISTS (SELECT FROM {schema}.erasures WHERE completed_at IS NULL AND phase IN ('keys', 'transactions') AND subject <> ALL ($1))
   AND (SELECT min(leases_end) FROM {schema}.erasures WHERE subject = ANY ($1)) > clock_timestamp() - make_interval(secs => $2)`

// payload is a stored event, message, command or saga state.
type payload struct {
	typeName
	stream  string // set only for an event in the log
	version int
	tenant  string // only metadata in a store without tenants
	data    []byte
}

func (e *Erasures) eachPayload(ctx context.Context, tx pgx.Tx, each func(payload), sql string, args ...any) error {
	var p payload
	rows, _ := tx.Query(ctx, e.sql(sql), append([]any{pgx.QueryExecModeDescribeExec}, args...)...) // planned for these arguments
	_, err := pgx.ForEachRow(rows, []any{&p.kind, &p.name, &p.stream, &p.version, &p.tenant, &p.data}, func() error {
		each(p)
		return nil
	})
	return err
}

// payloadsSQL selects envelopes and the payloads of the tagged types $1, from each table that the inventory says to
// search. If $2 is not null, it selects only those that contain one of its byte strings. tenant is an SQL expression,
// or empty for all rows.
func payloadsSQL(tenant string) string {
	var selects []string
	for _, table := range inventory.Tables() {
		if table.Search != nil {
			selects = append(selects, table.PayloadsSQL(tenant))
		}
	}
	return "SELECT * FROM (" + strings.Join(selects, " UNION ALL ") + ") p" + mayBePersonalSQL
}

const mayBePersonalSQL = `
 WHERE (substr(data, 1, 7) = decode('c1', 'hex') || 'DBPRIV'::bytea OR type = ANY ($1::text[]))
   AND ($2::bytea[] IS NULL OR EXISTS (SELECT FROM unnest($2::bytea[]) t WHERE position(t IN data) > 0))`

var streamsSQL = `
SELECT '` + shape.Event + `', type, stream_id, schema_version, tenant, data FROM ` + eventlog.OfTypesSQL("e.*", "$1::text[]") + ` e WHERE stream_id = ANY ($2::text[])`

// search collects the occurrences of each subject.
type search struct {
	tags  tags
	found map[string]*occurrences // by stored subject

	hasTenants bool
}

// short returns a stored subject as payloads name it.
func (s search) short(subject string) string {
	if s.hasTenants {
		_, subject, _ = tenancy.Split(subject)
	}
	return subject
}

// occurrences records where a subject's values are stored.
type occurrences struct {
	events, unencrypted int64
	streams, types      map[string]bool // the streams and event types that hold the subject's encrypted values
	cleartext           map[clearField]int64
}

// clearField is a personal field that was stored unencrypted. The path is empty if the payload's fields are unknown.
type clearField struct {
	typeName
	path string
}

// add records a payload for the subjects that it names.
func (s search) add(p payload) {
	subjects, relevant := personal.Subjects(p.data), false
	for _, subject := range subjects {
		f := s.found[subject]
		if relevant = relevant || f != nil; f == nil || p.kind != shape.Event {
			continue
		}
		if f.types[p.name] = true; p.stream != "" {
			f.events++
			f.streams[p.stream] = true
			s.tags.addType(p.typeName)
		}
	}
	t := s.tags.types[p.typeName]
	if len(t.fields) == 0 || len(subjects) > 0 && !relevant && !t.severalSubjects {
		return
	}
	values, _ := personal.FindCleartext(p.data, t.fields)
	paths := map[string][]string{}
	for _, v := range values {
		paths[v.Subject()] = append(paths[v.Subject()], v.Path)
	}
	for subject, paths := range paths {
		if s.hasTenants {
			subject = tenancy.Prefix(p.tenant, subject)
		}
		if f := s.found[subject]; f != nil {
			f.addCleartext(p, paths)
		}
	}
}

// subjectsByStream maps streams to their subjects. A stream belongs to a subject if it holds the subject's encrypted
// values, or if its ID is the subject.
func (s search) subjectsByStream() map[string][]string {
	subjects := map[string][]string{}
	for subject, f := range s.found {
		streams := maps.Clone(f.streams)
		for _, category := range s.tags.categories {
			streams[category+"-"+subject] = true
		}
		for stream := range streams {
			subjects[stream] = append(subjects[stream], subject)
		}
	}
	return subjects
}

// addUnnamed records an event that may hold unencrypted values without naming their subject. subjects are the subjects
// of its stream.
func (s search) addUnnamed(p payload, subjects []string) {
	t := s.tags.types[p.typeName]
	values, readable := personal.FindCleartext(p.data, t.fields)
	known := readable && slices.ContainsFunc(t.fields, func(f personal.Field) bool { return f.Version == max(p.version, 1) })
	for _, subject := range subjects {
		if slices.ContainsFunc(values, func(v personal.Cleartext) bool { return v.Subject() == s.short(subject) }) { // add has counted it
			continue
		}
		var paths []string
		for _, v := range values {
			if v.MayBelongTo(s.short(subject)) {
				paths = append(paths, v.Path)
			}
		}
		if len(values) == 0 && !known && !personal.IsEnvelope(p.data) {
			paths = []string{""}
		}
		s.found[subject].addCleartext(p, paths)
	}
}

func (f *occurrences) addCleartext(p payload, paths []string) {
	if len(paths) > 0 && p.stream != "" {
		f.unencrypted++
	}
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		f.cleartext[clearField{p.typeName, path}]++
	}
}

func (f *occurrences) notErased() (texts []string) {
	for field, n := range f.cleartext {
		prefix := "field " + field.path + " of "
		if field.path == "" {
			prefix = ""
		}
		texts = append(texts, fmt.Sprintf("%s%s %q was stored without encryption (rows: %d)", prefix, field.kind, field.name, n))
	}
	slices.Sort(texts)
	return pgsql.NotNull(texts)
}

// saveScan stores the result of a scan. It marks the projections before it updates the erasures. Marking may wait for
// locks, and a repeated Start must not be blocked by the updated rows meanwhile.
func (e *Erasures) saveScan(ctx context.Context, tx pgx.Tx, found map[string]*occurrences, tagsDigest string) error {
	types := map[string][]string{}
	var unencrypted []string
	for subject, f := range found {
		if types[subject] = slices.Collect(maps.Keys(f.types)); f.unencrypted > 0 {
			unencrypted = append(unencrypted, subject)
		}
	}
	if err := versions.MarkErasure(ctx, tx, e.schema, types, unencrypted); err != nil {
		return err
	}
	b := &pgx.Batch{}
	for subject, f := range found {
		b.Queue(e.sql("UPDATE {schema}.erasures SET phase = 'copies', transactions = '{}', streams = $2, events = $3, unencrypted = $4 WHERE subject = $1"),
			subject, pgsql.NotNull(slices.Collect(maps.Keys(f.streams))), f.events, f.unencrypted)
		if len(f.cleartext) > 0 {
			b.Queue(e.sql("UPDATE {schema}.erasures SET not_erased = $2 WHERE subject = $1"), subject, f.notErased())
		}
	}
	b.Queue(e.sql("UPDATE {schema}.erasures SET tags_at_scan = $2 WHERE subject = ANY ($1)"), slices.Collect(maps.Keys(found)), tagsDigest)
	b.Queue(e.sql(`
UPDATE {schema}.erasures e SET projections = m.names
  FROM (SELECT subject, array_agg(DISTINCT consumer) AS names FROM {schema}.projection_erasures WHERE subject = ANY ($1) GROUP BY 1) m
 WHERE e.subject = m.subject`), slices.Collect(maps.Keys(found)))
	return tx.SendBatch(ctx, b).Close()
}
