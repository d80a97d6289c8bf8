// Package tagsql stores the tags of events on PostgreSQL, and enforces boundaries and unique keys.
//
// A decision reads the events of a tag in one statement, without locks. Its append then takes these steps:
//
//  1. It locks its streams.
//  2. It locks the keys that it reads or claims exclusively, and the other keys that it writes in shared mode.
//  3. In a later statement, it compares the tag's events with those that it has read, and looks up its claims.
//  4. It inserts the events, and then their tags.
//
// Every writer of a key holds a lock on it from before its insert until its commit. So no matching event is in flight
// during step 3, and none can appear before the append commits.
//
// Step 3 compares the number of events and the sum of their positions. A check for events above the last position
// that was read would miss an event that took a lower position and committed after the read.
//
// A decision that starts from a cached state has a [tagging.Prefix]. While the tag keeps the stamp of that prefix, its
// read and step 3 visit only the later events. After a change of the stamp, step 3 counts all events.
package tagsql

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"

	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Tags gives access to the tags of one store. It is safe for concurrent use.
type Tags struct {
	// Bounds keeps the statements from locking old table partitions. The store updates it.
	Bounds *eventlog.Bounds

	secret    []byte
	tenant    string
	storeLock int64

	lock, tryLock, conditions, claims, insert, head, holders string

	untimed, timed reads
}

// New returns the tags of the store in schema. secret is the store's key for hashing.
func New(schema string, secret []byte) *Tags {
	x := func(sql string) string { return pgsql.Expand(sql, schema) }
	return &Tags{
		Bounds: new(eventlog.Bounds),
		secret: secret, storeLock: StoreLock(schema), lock: x(lockSQL), tryLock: x(tryLockSQL),
		conditions: x(conditionsSQL), claims: x(claimsSQL), insert: x(insertSQL), holders: x(holdersSQL),
		head: x(headSQL), untimed: newReads(schema, eventlog.FoldColumns), timed: newReads(schema, eventlog.TimedFoldColumns),
	}
}

// Of returns the tags of a tenant, whose values are unrelated to those of other tenants. Without a tenant, it returns t.
func (t *Tags) Of(tenant string) *Tags {
	if tenant == "" {
		return t
	}
	own := *t
	own.tenant = tenant
	return &own
}

// StoreLock returns an advisory lock that every append with tags or conditions holds, usually in shared mode. Holding
// it exclusively replaces the locks of all keys.
func StoreLock(schema string) int64 { return pgsql.LockKey("daybook tags\x00" + schema) }

// hashSize is the length of event_tags.key.
const hashSize = 16

// Hash returns the stored form of a key. It is part of the stored format.
func (t *Tags) Hash(key tagging.Key) []byte {
	h := hmac.New(sha256.New, t.secret)
	h.Write([]byte("tag\x00" + key.Name + "\x00" + key.Value))
	if t.tenant != "" {
		h.Write([]byte("\x00" + t.tenant)) // no value has a zero byte
	}
	return h.Sum(nil)[:hashSize]
}

// lockOf returns the advisory lock of a hashed key. A collision only makes an append wait.
func lockOf(hash []byte) int64 { return int64(binary.BigEndian.Uint64(hash)) }
