package names

import (
	"reflect"
	"slices"
	"time"
)

const (
	// heartbeat is how often an application confirms its names. An App checks its findings at least that often.
	heartbeat = time.Hour
	// claimTimeout is how long another application's names count as claimed after its last heartbeat.
	claimTimeout = 24 * time.Hour
)

// ledger maps the key of each name to its entry.
type ledger map[string]*entry

// entry is the history of a name. Its JSON is stored.
type entry struct {
	// Application numbers the applications from 1. It is 0 if no release that keeps a ledger has claimed the name.
	Application int       `json:"application,omitempty"`
	Seen        time.Time `json:"seen,omitzero"`
	// Programs lists the main packages that have claimed the name.
	Programs []string `json:"programs,omitempty"`
	// Dropped is set if the application has started without the name.
	Dropped bool `json:"dropped,omitempty"`
	// Successor is a name that may have replaced this one. Turn is the rotation number of the idempotency keys at that
	// time.
	Successor string `json:"successor,omitempty"`
	Turn      int64  `json:"turn,omitempty"`
}

// of returns a copy of the entry of n, which is zero if there is none.
func (l ledger) of(n Name) entry {
	if e := l[n.key()]; e != nil {
		return *e
	}
	return entry{}
}

// comparison relates the claims of one release to the store.
type comparison struct {
	inventory
	ledger          ledger
	program         string
	claimed         map[Name]bool
	added           []Claim       // claims that neither the store nor the ledger knows
	missing         []*storedName // stored names that the release does not claim
	ownApplications map[int]bool  // the applications of which this is a new release
	// certain holds the missing names that an added name clearly replaces.
	certain map[Name]bool
	changed bool // the ledger has changes other than heartbeats
	stale   bool // a heartbeat is due
}

func newComparison(v inventory, l ledger, program string, claims []Claim) *comparison {
	c := &comparison{inventory: v, ledger: l, program: program, claimed: map[Name]bool{}, ownApplications: map[int]bool{}, certain: map[Name]bool{}}
	for _, claim := range claims {
		c.claimed[claim.Name] = true
		if application := l.of(claim.Name).Application; application == 0 && v.names[claim.Name] == nil {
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

// isForeign reports whether only other programs have claimed a name.
func (c *comparison) isForeign(e entry) bool {
	return c.program != "" && len(e.Programs) > 0 && !slices.Contains(e.Programs, c.program)
}

// owns reports whether an earlier release of this program may have claimed a name.
func (c *comparison) owns(e entry) bool { return c.ownApplications[e.Application] && !c.isForeign(e) }

// successor returns the added claim that most resembles old.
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

// findOwn extends ownApplications by those that share no name with the release, because the release has renamed their
// aggregate or all their names.
func (c *comparison) findOwn() {
	unexplained := map[int]bool{}
	for _, old := range c.missing {
		e := c.ledger.of(old.Name)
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
	c.findOwn()
	for _, old := range c.missing {
		e := c.ledger.of(old.Name)
		if name, suspected, certain := c.detectRename(old, e); suspected {
			e.Successor, e.Turn, c.certain[old.Name] = name, c.turn, certain
		}
		e.Dropped = e.Dropped || c.owns(e)
		c.set(old.Name, e)
	}
	application := c.application()
	for n := range c.claimed {
		e := c.ledger.of(n)
		c.stale = c.stale || c.now.Sub(e.Seen) > heartbeat
		if e.Application == 0 || n.identifiesApplication() {
			e.Application = application
		}
		if c.program != "" && !slices.Contains(e.Programs, c.program) {
			e.Programs = append(e.Programs, c.program)
		}
		e.Dropped = false
		c.set(n, e)
		c.ledger[n.key()].Seen = c.now
	}
}

// detectRename returns the added name that may replace old, and how strong the evidence is.
func (c *comparison) detectRename(old *storedName, e entry) (successor string, suspected, certain bool) {
	successor, l := c.successor(old)
	own := c.owns(e)
	// The application has lost one name and gained another in the same release.
	swapped := successor != "" && own && !e.Dropped && (!old.undeclared || e.Application > 0)
	switch old.Kind {
	case Aggregate:
		return successor, l > unlike || swapped, l == same
	case Topic:
		return successor, swapped, false
	case Command:
		return successor, own && l == same || swapped && old.state != empty, l == same
	}
	// A name without a recorded application may still belong to this application. A name that runs in an unknown
	// program may belong to another.
	certain = own && l == same && (old.state != running || slices.Contains(e.Programs, c.program))
	return successor, l > unlike && old.state != expired && (own || e.Application == 0), certain
}

// application returns the number of the release's application.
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
	if !reflect.DeepEqual(c.ledger.of(n), e) {
		c.ledger[n.key()], c.changed = &e, true
	}
}

// renamed returns the missing names that have a successor among the claims, unless only other programs have claimed
// them. An aggregate counts in any program, because its events are evidence of the rename.
func (c *comparison) renamed() []*storedName {
	return slices.DeleteFunc(slices.Clone(c.missing), func(old *storedName) bool {
		e := c.ledger.of(old.Name)
		return !c.claimed[Name{old.Kind, e.Successor}] || old.Kind != Aggregate && c.isForeign(e)
	})
}

// claimedElsewhere reports whether another application seems to use old.
func (c *comparison) claimedElsewhere(old *storedName) bool {
	e := c.ledger.of(old.Name)
	switch {
	case e.Application == 0:
		return old.state == running || old.undeclared
	case c.owns(e):
		return old.state == running && old.Kind != Job // a job looks alive for minutes after its last process
	}
	return old.state == running || e.Dropped || c.now.Sub(e.Seen) < claimTimeout // a dropped name is reported by its own application
}
