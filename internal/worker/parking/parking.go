package parking

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrNotOpen reports that a key has no open dead letter.
var ErrNotOpen = errors.New("parking: the partition key has no open dead letter")

// Owner names the consumer that blocked keys and dead letters belong to, and the schema of its store.
type Owner struct {
	Schema, Consumer string
	Version          int
}

// Key identifies the unit of ordering. Topic is set only by the relay, and by an inbox for unreadable messages and
// gaps.
type Key struct{ Topic, PartitionKey string }

// State is the state of a blocked key.
type State string

// The states of a blocked key.
const (
	// Retrying means that the key's dead letter is retried when it is due.
	Retrying State = "retrying"
	// Parked means that the key's dead letter waits for an operator.
	Parked State = "parked"
	// Draining means that the key has no open dead letter. Its queued messages are delivered page by page, and then it
	// is released.
	Draining State = "draining"
)

// BlockedKey is a key whose messages are skipped and queued. It is one row of the table parked, which calls the
// partition key "sequence".
type BlockedKey struct {
	Key
	Partition int
	State     State
	// DueAt is the time of the next retry. It is zero in states other than Retrying.
	DueAt time.Time
	// All of the key's messages below First have been delivered. Last is its latest known message.
	First, Last eventstore.Position
	// Previous is the position of a message before First in the same topic and partition. Only the relay sets it.
	Previous eventstore.Position
	// Queued is the number of known messages behind the failed one.
	Queued int64
	Since  time.Time
	// HoldsFrom, unless it is zero, is the start of a commit that has events of this key and of others. The consumer, or the
	// backlog of the key's tenant, waits before that commit until the key is released.
	HoldsFrom eventstore.Position

	// Tenant is set if the row is a backlog of that tenant, in the partitions from Partition to LastPartition.
	Tenant        string
	LastPartition int
}

// deadLetterNamespace is the UUID namespace of dead letter IDs.
var deadLetterNamespace = uuid.MustParse("5a0c1a3e-6a52-5f0e-9d0c-0d7b3c0f6b11")

// DeadLetterID returns the ID of a message's dead letter. It is the same however often the message fails.
func DeadLetterID(o Owner, topic string, at eventstore.Position) uuid.UUID {
	var b []byte
	for _, s := range [...]string{o.Consumer, topic} {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	b = binary.AppendVarint(b, int64(o.Version))
	b = binary.AppendVarint(b, at.Ordinal())
	return uuid.NewSHA1(deadLetterNamespace, b)
}

// keyHash returns the hash by which a consistency token names a stream; see [protocol.StreamHash].
func keyHash(partitionKey string) int64 {
	h := fnv.New32a()
	h.Write([]byte(partitionKey))
	return int64(h.Sum32())
}

// program names the running binary: its main module, version, and revision where they are known.
var program = sync.OnceValue(func() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	name := info.Main.Path
	if name == "" {
		name = info.Path
	}
	if v := info.Main.Version; v != "" {
		name += "@" + v
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && !strings.Contains(name, s.Value[:min(12, len(s.Value))]) {
			name += " " + s.Value[:min(12, len(s.Value))]
		}
	}
	return name
})

func (o Owner) sql(text string) string { return pgsql.Expand(text, o.Schema) }

func OwnerOf(ref registry.Ref) Owner {
	return Owner{Schema: ref.Store, Consumer: ref.Name, Version: ref.Version}
}
