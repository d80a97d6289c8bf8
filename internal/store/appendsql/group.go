package appendsql

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Group collects appends that are committed in one transaction. Each append is called a member of the group, and is
// accepted or refused as a whole. No idempotency key may occur twice in a group.
//
// Members that are connected by their streams form a chain. A write is accepted only if it continues the previous write
// to its stream, and a refused member takes the rest of its chain with it.
//
// To add an append, call AddWrite for each of its writes, AddOutcome if it has an idempotency key, and then EndMember.
type Group struct {
	memberStart int // the index of the first write of the append that is being added

	// These slices have one element per write.
	streams, partitionKeys      []string
	members, counts, partitions []int32
	minVersions, maxVersions    []int64 // the range of stream versions that the write expects
	times                       []time.Time
	lastBefore, lastAfter       []pgtype.UUID // the stream's last event: as required of the stored stream, and after the write
	lastPositions               []int64       // where to look for lastBefore
	earlier                     []int32       // the number of events that earlier writes add to the stream
	next                        []int32       // the next write that adds events to the stream, or 0
	chains                      []int32       // a write of the same chain; see chainOf

	ends map[string]streamEnd

	// The streams that may not exist yet.
	newStreams    []string
	newPartitions []int32

	rows                                 Rows
	eventWrites, runWrites, mappedWrites []int32 // the write that each row belongs to
	outcomes                             outcomeColumns

	// Results has one element per write after the statements have run.
	Results []WriteResult
}

type outcomeColumns struct {
	locks                                    []int64
	members, lastWrites, kinds               []int32
	scopes, keys, codes, texts, contentTypes []string
	calls                                    []pgtype.UUID
	requests, results                        [][]byte
}

// WriteResult is the result of one write of a group. If the write's append was refused, it has only the reasons.
type WriteResult struct {
	Accepted     bool
	Version      eventstore.Version
	Partition    int32
	PartitionKey string
	Positions    []int64 // of the write's events
	Last         int64   // the highest position of the write's events and mapped messages
	RecordedAt   time.Time

	Overtaken bool // an earlier member of the chain was refused
	Changed   bool // the stream is locked, or is not as the write expects
}

// Reserve allocates room for n events. Call it first.
func (g *Group) Reserve(n int) { g.rows.Reserve(n) }

// AddWrite adds a write to the append that is being added. at must be nil for all writes of the group or for none.
// Unless last is zero, the stream must end with that event.
func (g *Group) AddWrite(w eventstore.Write, last uuid.UUID, at *time.Time, partition int32, partitionKey string) {
	stream, lowest, highest := w.Stream.String(), int64(0), int64(math.MaxInt64)
	if v, exact := w.Expected.Exact(); exact {
		lowest, highest = int64(v), int64(v)
	} else if w.Expected == eventstore.StreamExists {
		lowest = 1
	}
	if _, repeated := g.ends[stream]; lowest == 0 && !repeated {
		g.newStreams, g.newPartitions = append(g.newStreams, stream), append(g.newPartitions, partition)
	}
	if at != nil {
		g.times = append(g.times, *at)
	}
	g.streams, g.members, g.counts = append(g.streams, stream), append(g.members, int32(g.memberStart+1)), append(g.counts, int32(len(w.Events)))
	g.minVersions, g.maxVersions = append(g.minVersions, lowest), append(g.maxVersions, highest)
	g.partitions, g.partitionKeys = append(g.partitions, partition), append(g.partitionKeys, partitionKey)
	g.link(w, last)
}

// AddOutcome sets the idempotency key of the append that is being added, and the outcome to store under that key. lock
// is the key's advisory lock, and request is the fingerprint of the request.
func (g *Group) AddOutcome(claim eventstore.Claim, lock int64, request []byte, outcome eventstore.Outcome) {
	o := &g.outcomes
	o.members, o.lastWrites = append(o.members, int32(g.memberStart+1)), append(o.lastWrites, int32(len(g.streams)))
	o.scopes, o.keys, o.locks = append(o.scopes, claim.Scope), append(o.keys, claim.Key), append(o.locks, lock)
	o.calls, o.requests = append(o.calls, pgtype.UUID{Bytes: claim.Call, Valid: true}), append(o.requests, request)
	o.kinds, o.codes, o.texts = append(o.kinds, int32(outcome.Kind)), append(o.codes, outcome.Code), append(o.texts, outcome.Text)
	o.contentTypes, o.results = append(o.contentTypes, outcome.ContentType), append(o.results, pgsql.NotNull(outcome.Result))
}

// EndMember completes the append that is being added. r holds its rows, and must have at least one event.
func (g *Group) EndMember(r *Rows) {
	number := func(writes []int32, streams []string) []int32 {
		for _, stream := range streams {
			writes = append(writes, int32(g.memberStart+1+slices.Index(g.streams[g.memberStart:], stream)))
		}
		return writes
	}
	g.eventWrites = number(g.eventWrites, r.events.streams)
	g.runWrites = number(g.runWrites, r.runs.streams)
	g.mappedWrites = number(g.mappedWrites, r.mapped.streams)
	g.memberStart = len(g.streams)

	all := &g.rows
	all.events.extend(&r.events)
	all.mapped.extend(&r.mapped)
	all.topics, all.runs.topics = append(all.topics, r.topics...), append(all.runs.topics, r.runs.topics...)
	all.runs.first, all.runs.last = append(all.runs.first, r.runs.first...), append(all.runs.last, r.runs.last...)
}

// QueueGroup adds the statements of g to b. The batch must run as a transaction of its own.
func (s *Statements) QueueGroup(b *pgx.Batch, g *Group) {
	r, o := &g.rows, &g.outcomes
	b.Queue(groupSettingsSQL)
	if len(g.newStreams) > 0 {
		b.Queue(s.group.create, g.newStreams, g.newPartitions)
	}
	b.Queue(s.group.lock, g.streams, o.locks)

	v := &s.group.unkeyed
	args := r.events.appendCompact([]any{g.streams, g.members, g.minVersions, g.maxVersions, g.counts, g.partitions, g.partitionKeys, g.times, g.eventWrites, r.events.offsets})
	for i := range g.chains {
		g.chains[i] = g.chainOf(int32(i))
	}
	args = append(args, g.lastBefore, g.lastAfter, g.earlier, g.next, g.chains, g.lastPositions)
	if len(o.keys) > 0 {
		v = &s.group.keyed
		args = append(args, o.members, o.lastWrites, o.scopes, o.keys, o.calls, o.requests, o.kinds, o.codes, o.texts, o.contentTypes, o.results)
	}
	sql := v.plain
	if len(g.runWrites) > 0 || r.Mapped() > 0 {
		sql, args = v.runs, append(args, g.runWrites, r.runs.topics, r.runs.first, r.runs.last)
	}
	if r.Mapped() > 0 {
		sql, args = v.mapped, r.mapped.appendFull(append(args, g.mappedWrites, r.topics))
	}
	b.Queue(sql, args...).QueryRow(g.scan)
}

func (g *Group) scan(row pgx.Row) error {
	var accepted, unchanged []bool
	var versions, events, mapped []int64
	var partitions []int32
	var keys []string
	var times []time.Time
	if err := row.Scan(&accepted, &unchanged, &versions, &partitions, &keys, &times, &events, &mapped); err != nil {
		return err
	}
	g.Results = make([]WriteResult, len(g.streams))
	firstRefused := map[int32]int32{} // the member, by chain
	unassigned := events
	for i, ok := range accepted {
		if ok {
			g.Results[i] = WriteResult{
				Accepted: true, Version: eventstore.Version(versions[i]), Partition: partitions[i], PartitionKey: keys[i],
				Positions: unassigned[:g.counts[i]], RecordedAt: times[i].UTC(),
			}
			unassigned = unassigned[g.counts[i]:]
			continue
		}
		first := cmp.Or(firstRefused[g.chains[i]], g.members[i])
		firstRefused[g.chains[i]] = first
		g.Results[i] = WriteResult{Overtaken: first != g.members[i], Changed: !unchanged[i]}
	}
	g.assignPositions(g.eventWrites, events)
	g.assignPositions(g.mappedWrites, mapped)
	return nil
}

// assignPositions assigns ascending positions to the rows of accepted writes.
func (g *Group) assignPositions(writes []int32, positions []int64) {
	for _, w := range writes {
		if r := &g.Results[w-1]; r.Accepted && len(positions) > 0 {
			r.Last, positions = positions[0], positions[1:]
		}
	}
}

// extend appends the rows of other, without their streams.
func (c *columns) extend(other *columns) {
	c.ids = append(c.ids, other.ids...)
	c.types = append(c.types, other.types...)
	c.contentTypes = append(c.contentTypes, other.contentTypes...)
	c.tenants = append(c.tenants, other.tenants...)
	c.correlations = append(c.correlations, other.correlations...)
	c.causations = append(c.causations, other.causations...)
	c.actors = append(c.actors, other.actors...)
	c.schemaVersions = append(c.schemaVersions, other.schemaVersions...)
	c.flags = append(c.flags, other.flags...)
	c.headers = append(c.headers, other.headers...)
	c.data = append(c.data, other.data...)
	c.offsets = append(c.offsets, other.offsets...)
}

// Bytes returns the size of the payloads and headers.
func (r *Rows) Bytes() (n int) {
	for _, column := range [][][]byte{r.events.data, r.events.headers, r.mapped.data, r.mapped.headers} {
		for _, value := range column {
			n += len(value)
		}
	}
	return n
}

// Detach copies the payloads, so that the caller may reuse its buffers.
func (r *Rows) Detach() {
	for _, column := range [][][]byte{r.events.data, r.mapped.data} {
		for i, data := range column {
			column[i] = bytes.Clone(data)
		}
	}
}
