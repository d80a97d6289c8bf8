package names

import (
	"reflect"
	"slices"
	"time"
)

const (
	// heartbeat is how often an application records that it still uses its names. It does so when the App refreshes its
	// findings, which happens at least this often.
	heartbeat = time.Hour
	// claimTimeout is how long the names of another application count as in use after that application's last
	// heartbeat.
	claimTimeout = 24 * time.Hour
)

// ledger records which application has registered each name. Its keys are the results of [Name.key].
type ledger map[string]*entry

// entry is the history of one name. It is stored as JSON.
type entry struct {
	// Application is the number, from 1, of the application that registers the name. It is 0 if no registration has
	// been recorded.
	Application int       `json:"application,omitempty"`
	Seen        time.Time `json:"seen,omitzero"`
	// Programs lists the main packages that have registered the name.
	Programs []string `json:"programs,omitempty"`
	// Dropped is set if a later release of the application has started without registering the name.
	Dropped bool `json:"dropped,omitempty"`
	// Successor is a name that may have replaced this one. Turn is the rotation number of the idempotency keys when
	// that was detected; it shows when the keys from before the rename have expired.
	Successor string `json:"successor,omitempty"`
	Turn      int64  `json:"turn,omitempty"`
	// Bypass is a name that was added by the release which dropped this one while it was paused.
	Bypass string `json:"bypass,omitempty"`
}

// entryOf returns a copy of the entry of n, which is zero if there is none.
func (l ledger) entryOf(n Name) entry {
	if e := l[n.key()]; e != nil {
		return *e
	}
	return entry{}
}

// comparison holds the differences between the names that one release registers and the names in the store.
type comparison struct {
	inventory
	ledger          ledger
	program         string
	claimed         map[Name]bool
	added           []Claim       // registered names that are in neither the store nor the ledger
	missing         []*storedName // stored names that the release does not register
	ownApplications map[int]bool  // the applications that this release is a version of
	// certain holds the missing names that an added name clearly replaces.
	certain      map[Name]bool
	changed      bool // the ledger has changes other than heartbeats
	heartbeatDue bool
}

func newComparison(v inventory, l ledger, program string, claims []Claim) *comparison {
	c := &comparison{inventory: v, ledger: l, program: program, claimed: map[Name]bool{}, ownApplications: map[int]bool{}, certain: map[Name]bool{}}
	for _, claim := range claims {
		c.claimed[claim.Name] = true
		if application := l.entryOf(claim.Name).Application; application == 0 && v.names[claim.Name] == nil {
			c.added = append(c.added, claim)
		} else if claim.identifiesApplication() {
			c.ownApplications[application] = true
		}
	}
	for _, old := range v.sorted() {
		if !c.claimed[old.Name] && old.state != retired {
			c.missing = append(c.missing, old)
		}
	}
	return c
}

// isForeign reports whether only other programs have registered the name that e describes.
func (c *comparison) isForeign(e entry) bool {
	return c.program != "" && len(e.Programs) > 0 && !slices.Contains(e.Programs, c.program)
}

// owns reports whether an earlier release of this program may have registered the name that e describes.
func (c *comparison) owns(e entry) bool { return c.ownApplications[e.Application] && !c.isForeign(e) }

// successor returns the newly registered name that is most likely to replace old, and how similar the two are.
func (c *comparison) successor(old *storedName) (name string, best likeness) {
	for _, claim := range c.added {
		if claim.Kind != old.Kind {
			continue
		}
		if l := claim.resembles(old); name == "" || l > best {
			name, best = claim.Name.Name, l
		}
	}
	return name, best
}

// findOwnApplications adds to ownApplications the applications that have no name in common with this release, but are
// probably earlier versions of it. That is the case if the release has renamed one of their aggregates, or all of their
// names.
func (c *comparison) findOwnApplications() {
	unexplained := map[int]bool{}
	for _, old := range c.missing {
		e := c.ledger.entryOf(old.Name)
		_, l := c.successor(old)
		if old.Kind == Aggregate && l == same {
			c.ownApplications[e.Application] = true
		}
		if old.identifiesApplication() && !old.undeclared {
			unexplained[e.Application] = unexplained[e.Application] || l == unlike && !e.Dropped
		}
	}
	for application, other := range unexplained {
		c.ownApplications[application] = c.ownApplications[application] || !other
	}
}

// advance updates the ledger as if the release had started.
func (c *comparison) advance() {
	c.findOwnApplications()
	for _, old := range c.missing {
		e := c.ledger.entryOf(old.Name)
		if name, suspected, certain := c.detectRename(old, e); suspected {
			e.Successor, e.Turn, c.certain[old.Name] = name, c.keyRotation, certain
		}
		if old.state == paused && !e.Dropped && c.owns(e) {
			e.Bypass, _ = c.successor(old)
		}
		e.Dropped = e.Dropped || c.owns(e)
		c.set(old.Name, e)
	}
	for key, e := range c.ledger { // the store has no trace of a topic that has never had a message
		if n := nameOf(key); n.Kind == Topic && !c.claimed[n] && !e.Dropped && c.owns(*e) {
			e.Dropped, c.changed = true, true
		}
	}
	application := c.application()
	for n := range c.claimed {
		e := c.ledger.entryOf(n)
		c.heartbeatDue = c.heartbeatDue || c.now.Sub(e.Seen) > heartbeat
		if e.Application == 0 || n.identifiesApplication() {
			e.Application = application
		}
		if c.program != "" && !slices.Contains(e.Programs, c.program) {
			e.Programs = append(e.Programs, c.program)
		}
		e.Dropped = false
		e.Bypass = ""
		c.set(n, e)
		c.ledger[n.key()].Seen = c.now
	}
}

// detectRename returns the added name that may replace old. The rename is certain only if the new name takes over stored
// data of the old one: the events of an aggregate, or the payload of a command.
func (c *comparison) detectRename(old *storedName, e entry) (successor string, suspected, certain bool) {
	successor, l := c.successor(old)
	own := c.owns(e)
	// swapped is true if the application has lost one name and gained another in the same release.
	swapped := successor != "" && own && !e.Dropped && (!old.undeclared || e.Application > 0)
	switch old.Kind {
	case Aggregate:
		return successor, l > unlike || swapped, l == same && !c.isForeign(e)
	case Topic:
		return successor, swapped, false
	case Command:
		return successor, own && l == same || swapped && old.state != empty, l == same
	}
	// Unrelated workers can have the same schedule, topic or events, so a match proves nothing. If the ledger has no
	// application for the name, it may belong to this one.
	return successor, l > unlike && old.state != expired && (own || e.Application == 0), false
}

// application returns the ledger's number for this release's application, or an unused number if the application is
// new.
func (c *comparison) application() int {
	var own []int
	var highest int
	for _, e := range c.ledger {
		if highest = max(highest, e.Application); e.Application > 0 && c.ownApplications[e.Application] {
			own = append(own, e.Application)
		}
	}
	if len(own) == 0 {
		return highest + 1
	}
	return slices.Min(own)
}

func (c *comparison) set(n Name, e entry) {
	if !reflect.DeepEqual(c.ledger.entryOf(n), e) {
		c.ledger[n.key()], c.changed = &e, true
	}
}

// renamed returns the stored names that this release seems to have replaced with new ones. It omits names that only
// other programs have registered. Aggregates are the exception, because matching events show a rename in any program.
func (c *comparison) renamed() []*storedName {
	return slices.DeleteFunc(slices.Clone(c.missing), func(old *storedName) bool {
		e := c.ledger.entryOf(old.Name)
		return !c.claimed[Name{old.Kind, e.Successor}] || old.Kind != Aggregate && c.isForeign(e)
	})
}

// claimedElsewhere reports whether another application seems to use old.
func (c *comparison) claimedElsewhere(old *storedName) bool {
	e := c.ledger.entryOf(old.Name)
	switch {
	case e.Application == 0:
		return old.state == running || old.undeclared
	case c.owns(e):
		return old.state == running && old.Kind != Job // a job counts as running for minutes after its last process stops
	}
	return old.state == running || e.Dropped || c.now.Sub(e.Seen) < claimTimeout // if e.Dropped, the application that dropped the name reports it
}
