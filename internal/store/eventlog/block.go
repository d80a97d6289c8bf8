package eventlog

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// Needs names the parts of events that a reader needs besides the position, the type, the stream, the tenant and the payload.
type Needs uint8

// The parts.
const (
	NeedsVersion Needs = 1 << iota
	NeedsTime
	NeedsID
	NeedsMetadata // with the flags
	NeedsPartition
	NeedsAll = NeedsPartition<<1 - 1
)

// The cells of an event in a [Block]. Its row begins with the position and the type, which are no cells.
const (
	cellData = iota
	cellSchemaVersion
	cellContentType
	cellHeaders
	cellStream
	cellTenant
	cellVersion
	cellTime
	cellID
	cellFlags
	cellCorrelation
	cellCausation
	cellActor
	cellPartition
	cellKey
)

// cells has the SQL of each cell, and what takes its place unless it is needed. Usual values become NULL, which is cheaper
// to send. Every reader needs the headers of an event that replaces another type.
var cells = [...]struct {
	needs          Needs
	sql, otherwise string
}{
	cellData:          {sql: "e.data"},
	cellSchemaVersion: {sql: "nullif(e.schema_version, 1)"},
	cellContentType:   {sql: "nullif(e.content_type, '" + usualContentType + "')"},
	cellHeaders:       {NeedsMetadata, "e.headers", "CASE WHEN octet_length(e.headers) > 0 AND " + upcast.HasReplacesSQL("e.headers") + " THEN e.headers END"},
	cellStream:        {sql: "e.stream_id"},
	cellTenant:        {NeedsMetadata, "e.tenant", "CASE WHEN e.flags & " + strconv.Itoa(int(eventstore.FlagTenant)) + " <> 0 THEN e.tenant END"},
	cellVersion:       {needs: NeedsVersion, sql: "e.version"},
	cellTime:          {needs: NeedsTime, sql: "e.recorded_at"},
	cellID:            {needs: NeedsID, sql: "e.id"},
	cellFlags:         {needs: NeedsMetadata, sql: "e.flags"},
	cellCorrelation:   {needs: NeedsMetadata, sql: "e.correlation_id"},
	cellCausation:     {needs: NeedsMetadata, sql: "e.causation_id"},
	cellActor:         {needs: NeedsMetadata, sql: "e.actor"},
	cellPartition:     {needs: NeedsPartition, sql: "e.partition"},
	cellKey:           {needs: NeedsPartition, sql: "e.partition_key"},
}

// BlockSQL selects the first $3 events in ($1, $2] that have or replace one of the types $4, or all without types, for [CollectBlock].
func BlockSQL(needs Needs) string {
	columns := []string{"e.position", "e.type"}
	for _, c := range cells {
		if needs&c.needs != c.needs {
			c.sql = cmp.Or(c.otherwise, "NULL")
		}
		columns = append(columns, c.sql)
	}
	for columns[len(columns)-1] == "NULL" {
		columns = columns[:len(columns)-1]
	}
	return `SELECT ` + strings.Join(columns, ", ") + ` FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint AND ` + upcast.SelectsSQL("$4::text[]") + ` ORDER BY e.position LIMIT $3`
}

// Block holds consecutive events in one buffer, in which the garbage collector has no pointers to follow. It never changes.
// The parts that were not needed have no meaning in its events.
type Block struct {
	// Through is the position up to which the block is complete.
	Through int64
	// Personal reports that a payload has personal fields. It can be decoded only with [NeedsID].
	Personal bool
	// Positions and Kinds have an element for each event. A kind is an index into Types.
	Positions []int64
	Kinds     []int32
	Types     []string

	text  string
	width int      // the cells of each event
	ends  []uint32 // 0, and then the end of each cell in text
}

// CollectBlock reads binary rows of [BlockSQL], whose arguments were through and limit. It ends at [pagesize.Bytes].
func CollectBlock(rows pgx.Rows, through int64, limit int) (*Block, error) {
	const sample = 64 // events, from which the size of the buffer is estimated
	defer rows.Close()
	b := &Block{Through: through, ends: []uint32{0}}
	var text strings.Builder
	kinds := map[string]int32{}
	for rows.Next() {
		raw := rows.RawValues()
		kind, known := kinds[string(raw[1])]
		if !known {
			kind = int32(len(b.Types))
			b.Types = append(b.Types, string(raw[1]))
			kinds[b.Types[kind]] = kind
		}
		position := int64(binary.BigEndian.Uint64(raw[0]))
		b.Positions, b.Kinds, b.width = append(b.Positions, position), append(b.Kinds, kind), len(raw)-2
		for _, cell := range raw[2:] {
			text.Write(cell)
			b.ends = append(b.ends, uint32(text.Len()))
		}
		if data := raw[2+cellData]; personal.IsEnvelope(data) {
			b.Personal = true
			personal.Expect(data)
		}
		if len(b.Positions) == limit || text.Len() >= pagesize.Bytes {
			b.Through = position
			break
		}
		if len(b.Positions) == sample {
			text.Grow(min(text.Len()/sample*limit*9/8, pagesize.Bytes))
			b.Positions, b.Kinds, b.ends = slices.Grow(b.Positions, limit), slices.Grow(b.Kinds, limit), slices.Grow(b.ends, limit*b.width)
		}
	}
	rows.Close()
	b.text = text.String()
	return b, rows.Err()
}

// Size returns the bytes of the block's cells.
func (b *Block) Size() int { return len(b.text) }

func (b *Block) cell(i, c int) string {
	if c >= b.width {
		return ""
	}
	at := i*b.width + c
	return b.text[b.ends[at]:b.ends[at+1]]
}

// number returns the integer in a cell, or 0 for NULL.
func (b *Block) number(i, c int) int64 {
	switch cell := []byte(b.cell(i, c)); len(cell) {
	case 4:
		return int64(int32(binary.BigEndian.Uint32(cell)))
	case 8:
		return int64(binary.BigEndian.Uint64(cell))
	}
	return 0
}

// SizeOf returns the bytes of the events with some indexes.
func (b *Block) SizeOf(indexes []int32) (size int) {
	for _, i := range indexes {
		size += int(b.ends[int(i+1)*b.width] - b.ends[int(i)*b.width])
	}
	return size
}

// Stream returns the stored name of the stream of event i. It keeps the whole block in memory.
func (b *Block) Stream(i int) string { return b.cell(i, cellStream) }

// Place sets the position, type, stream, tenant and flags of e to those of event i. The strings that it and [Block.Details]
// set keep the whole block in memory.
func (b *Block) Place(i int, e *eventstore.RecordedEvent) {
	e.Position, e.Type = eventstore.PositionAt(b.Positions[i]), b.Types[b.Kinds[i]]
	e.Stream.Category, e.Stream.ID, _ = strings.Cut(b.cell(i, cellStream), "-")
	e.Metadata.Tenant, e.Flags = b.cell(i, cellTenant), eventstore.Flags(b.number(i, cellFlags))
	if e.Metadata.Tenant != "" && b.cell(i, cellFlags) == "" {
		e.Flags = eventstore.FlagTenant
	}
}

// Payload sets what a catalog needs to decode event i. The data is a copy, which a codec may change.
func (b *Block) Payload(i int, e *eventstore.RecordedEvent) {
	e.Position, e.Type = eventstore.PositionAt(b.Positions[i]), b.Types[b.Kinds[i]]
	e.Data, e.ContentType, e.SchemaVersion = []byte(b.cell(i, cellData)), usualContentType, 1
	if b.cell(i, cellSchemaVersion) != "" {
		e.SchemaVersion = int(b.number(i, cellSchemaVersion))
	}
	if contentType := b.cell(i, cellContentType); contentType != "" {
		e.ContentType = contentType
	}
	copy(e.ID[:], b.cell(i, cellID))
}

// Details sets the remaining fields of e, and its ID. The headers are a copy.
func (b *Block) Details(i int, e *eventstore.RecordedEvent) (err error) {
	copy(e.ID[:], b.cell(i, cellID))
	e.Version, e.RecordedAt = eventstore.Version(b.number(i, cellVersion)), timeAt(b.number(i, cellTime))
	e.Partition, e.PartitionKey = int(b.number(i, cellPartition)), cmp.Or(b.cell(i, cellKey), b.cell(i, cellStream))
	e.Metadata.CorrelationID, e.Metadata.CausationID, e.Metadata.Actor = b.cell(i, cellCorrelation), b.cell(i, cellCausation), b.cell(i, cellActor)
	e.Metadata.Headers = nil
	if headers := b.cell(i, cellHeaders); headers != "" {
		e.Metadata.Headers, err = protocol.DecodeHeaders([]byte(headers))
	}
	return err
}

// Events returns the events with some indexes. They share no memory with the block's buffer.
func (b *Block) Events(indexes []int32) ([]eventstore.RecordedEvent, error) {
	events := make([]eventstore.RecordedEvent, len(indexes))
	for n, i := range indexes {
		e := &events[n]
		b.Place(int(i), e)
		b.Payload(int(i), e)
		if err := b.Details(int(i), e); err != nil {
			return nil, err
		}
		stream := strings.Clone(b.cell(int(i), cellStream))
		e.Stream.Category, e.Stream.ID, _ = strings.Cut(stream, "-")
		e.PartitionKey = cmp.Or(strings.Clone(b.cell(int(i), cellKey)), stream)
		for _, s := range [...]*string{&e.Metadata.Tenant, &e.Metadata.CorrelationID, &e.Metadata.CausationID, &e.Metadata.Actor} {
			*s = strings.Clone(*s)
		}
		if e.ContentType != usualContentType {
			e.ContentType = strings.Clone(e.ContentType)
		}
	}
	return events, nil
}

// Select returns the indexes of the events after a position that have or replace one of types.
func (b *Block) Select(after int64, types []string) []int32 {
	selected := make([]bool, len(b.Types))
	for kind, name := range b.Types {
		selected[kind] = slices.Contains(types, name)
	}
	replaces := func(i int) bool {
		if !strings.Contains(b.cell(i, cellHeaders), upcast.ReplacesHeader) {
			return false
		}
		var e eventstore.RecordedEvent
		return b.Details(i, &e) != nil || upcast.Selects(types, b.Types[b.Kinds[i]], e.Metadata.Headers) // the reader meets the error again
	}
	first, _ := slices.BinarySearch(b.Positions, after+1)
	indexes := make([]int32, 0, len(b.Kinds)-first)
	for i := first; i < len(b.Kinds); i++ {
		if selected[b.Kinds[i]] || replaces(i) {
			indexes = append(indexes, int32(i))
		}
	}
	return indexes
}
