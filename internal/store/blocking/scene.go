// Package blocking finds what sessions of a database wait for: the holder of a lock, or a synchronous standby.
//
// It reads only system views, so no lock on a table delays it. It needs no privilege, and works behind a pooler. Without
// pg_read_all_stats, the statements and ages of other roles' sessions stay unknown.
package blocking

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// Lasting is the time after which a lock matters. Migrations, the upkeep of partitions and switches hold theirs for less.
const Lasting = 2 * time.Second

// Scene is what holds up the sessions of a database at one moment.
type Scene struct {
	// Holds begin with the one that has the most waiters.
	Holds []Hold
	// Standbys is nil unless commits wait for a standby.
	Standbys *Standbys
	// Absent is set instead if a required standby is not seen, but no commit is seen to wait either.
	Absent *Standbys

	commits []commit // those that can still turn Absent into Standbys
}

// Session is an open transaction. A prepared one has no PID.
type Session struct {
	PID         int    `json:"pid,omitempty"`
	Prepared    string `json:"prepared,omitempty"`
	Application string `json:"application,omitempty"`
	Role        string `json:"role,omitempty"`
	// Statement is the kind of its latest statement, such as CREATE INDEX. The text is never read: it can hold payloads.
	Statement string `json:"statement,omitempty"`
	Idle      bool   `json:"idle,omitempty"`
	// Open is the age of the transaction, or 0 if this role may not see it.
	Open time.Duration `json:"open_ns,omitempty"`
}

// Lock is a lock on a table that blocks writes. One that is only requested does that too, because writers queue behind it.
type Lock struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
	// Parent is the partitioned table of which Table is a part, or else Table.
	Parent      string `json:"-"`
	BlocksReads bool   `json:"blocks_reads"`
	// Lasted is how long the lock is known to have existed.
	Lasted time.Duration `json:"-"`

	id string // stays the same while the lock exists
}

// Hold is a transaction that waits for no other, with all that it holds up.
type Hold struct {
	Holder Session `json:"holder"`
	// Locks are those of Holder and of the transactions that wait for it.
	Locks []Lock `json:"locks"`
	// Queued is the transaction that has requested Locks, if Holder has none of them.
	Queued *Session `json:"queued,omitempty"`
	// Waiters wait for Holder, directly or through others.
	Waiters []Session `json:"-"`
	// Waited is the longest wait of a session that uses the store, or 0.
	Waited time.Duration `json:"-"`
	// BlocksAppends is true if Holder has written to a stream, and an append waits for it.
	BlocksAppends bool `json:"-"`
	// AwaitsStandby is true if Holder is seen to wait for a standby to confirm its commit.
	AwaitsStandby bool `json:"-"`

	owners []Session // of Locks, by index
}

// Only returns h with the locks for which keep is true.
func (h Hold) Only(keep func(Lock) bool) Hold {
	all := h
	h.Locks = nil
	h.owners = nil
	h.Queued = nil
	for i, l := range all.Locks {
		if keep(l) {
			h.Locks = append(h.Locks, l)
			h.owners = append(h.owners, all.owners[i])
		}
	}
	if len(h.owners) > 0 && !slices.Contains(h.owners, h.Holder) {
		h.Queued = &h.owners[0]
	}
	return h
}

// IsLasting reports whether l has existed for [Lasting].
func (l Lock) IsLasting() bool { return l.Lasted >= Lasting }

// Any reports whether match is true for a lock of the scene.
func (s Scene) Any(match func(Lock) bool) bool {
	return slices.ContainsFunc(s.Holds, func(h Hold) bool { return slices.ContainsFunc(h.Locks, match) })
}

// Age returns the age of the holder's transaction or, if that is hidden, the least that it can be.
func (h Hold) Age() time.Duration {
	age := h.Waited
	for _, l := range h.Locks {
		age = max(age, l.Lasted)
	}
	return cmp.Or(h.Holder.Open, age)
}

// Involves reports whether a process is the holder or one of its waiters.
func (h Hold) Involves(pid int) bool {
	return h.Holder.PID == pid || slices.ContainsFunc(h.Waiters, func(s Session) bool { return s.PID == pid })
}

// Summary names the lock and its holder in one sentence.
func (h Hold) Summary() string {
	age := "open for " + h.Age().Round(time.Second).String()
	if h.Holder.Open == 0 {
		age = "open for at least " + h.Age().Truncate(time.Second).String()
	}
	holder := h.Holder.describe(age)
	if len(h.Locks) == 0 {
		return "Sessions wait for a lock that is held by " + holder + "."
	}
	blocked := "writes"
	if slices.ContainsFunc(h.Locks, func(l Lock) bool { return l.BlocksReads }) {
		blocked = "reads and writes"
	}
	if h.Queued != nil {
		return fmt.Sprintf("%s locked against %s, because %s waits for %s.", h.tables(), blocked, h.Queued.describe(""), holder)
	}
	return fmt.Sprintf("%s locked against %s by %s.", h.tables(), blocked, holder)
}

// tables names the locked tables, with a verb. A partitioned table stands for its partitions.
func (h Hold) tables() string {
	var names []string
	for _, l := range h.Locks {
		name := l.Schema + "." + l.Table
		if slices.ContainsFunc(h.Locks, func(o Lock) bool { return o.Schema == l.Schema && o.Table == l.Parent }) {
			name = l.Schema + "." + l.Parent
		}
		names = append(names, name)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	switch len(names) {
	case 1:
		return "Table " + names[0] + " is"
	case 2:
		return "Tables " + names[0] + " and " + names[1] + " are"
	}
	return fmt.Sprintf("%d tables, among them %s and %s, are", len(names), names[0], names[1])
}

func (s Session) describe(age string) string {
	var facts []string
	if s.Application != "" {
		facts = append(facts, fmt.Sprintf("application %q", s.Application))
	}
	if s.Role != "" {
		facts = append(facts, fmt.Sprintf("role %q", s.Role))
	}
	switch {
	case s.Idle && s.Statement != "":
		facts = append(facts, "idle after "+s.Statement)
	case s.Idle:
		facts = append(facts, "idle")
	case s.Statement != "":
		facts = append(facts, "running "+s.Statement)
	}
	if age != "" {
		facts = append(facts, age)
	}
	name := fmt.Sprintf("process %d", s.PID)
	if s.PID == 0 {
		name = fmt.Sprintf("the prepared transaction %q", safetext.Shorten(s.Prepared, 200))
	}
	return name + " (" + strings.Join(facts, ", ") + ")"
}

// Remedy says how to end the hold.
func (h Hold) Remedy() string {
	remedy := h.Holder.Remedy()
	if h.Queued != nil {
		return remedy + fmt.Sprintf(" Or cancel the waiting statement with `SELECT pg_cancel_backend(%d)`.", h.Queued.PID)
	}
	if h.Holder.Statement == "CREATE INDEX" {
		remedy += " CREATE INDEX CONCURRENTLY blocks no writes."
	}
	return remedy
}

// Remedy says how to end the transaction.
func (s Session) Remedy() string {
	if s.PID == 0 {
		return fmt.Sprintf("Commit or roll back the prepared transaction %q.", s.Prepared)
	}
	return fmt.Sprintf("Let it finish, or end it with `SELECT pg_terminate_backend(%d)`.", s.PID)
}
