package laws

import (
	"fmt"
	"slices"

	"pgregory.net/rapid"
)

// tokenAction is one thing that a generated handler does.
type tokenAction string

const (
	tokenAdd          tokenAction = "add"
	tokenEnsure       tokenAction = "add unless it exists"
	tokenExclusive    tokenAction = "ensure under a lock"
	tokenCreate       tokenAction = "create, and accept ErrExists"
	tokenCompare      tokenAction = "read Other, and ensure"
	tokenCompareAdd   tokenAction = "read Other, and add"
	tokenBoundary     tokenAction = "read the boundary"
	tokenBoundaryAdd  tokenAction = "read the boundary, and add"
	tokenLoad         tokenAction = "load"
	tokenRead         tokenAction = "read the stream"
	tokenAppend       tokenAction = "append"
	tokenLockedAppend tokenAction = "append under a lock"
	tokenOwnTx        tokenAction = "append in the handler's transaction"
	tokenNested       tokenAction = "send a command"
	tokenRefuse       tokenAction = "refuse"
)

var (
	tokenDecisions = []tokenAction{tokenEnsure, tokenAdd, tokenRefuse}
	tokenKeyedWork = []tokenAction{tokenCompare, tokenCompareAdd, tokenBoundary, tokenBoundaryAdd, tokenEnsure, tokenAdd, tokenExclusive, tokenCreate}
	tokenAnyWork   = slices.Concat([]tokenAction{tokenNested, tokenAppend, tokenLoad, tokenRead, tokenLockedAppend, tokenOwnTx}, tokenKeyedWork)
)

// tokenItem names an aggregate. The items of one program share a Group, which is their tag.
type tokenItem struct{ Category, Group, Name string }

func (i tokenItem) id() string { return i.Group + "." + i.Name }

type tokenStep struct {
	Action      tokenAction
	Item, Other tokenItem
}

// The three forms of registration.
type (
	tokenDecided tokenScript // daybook.Command
	tokenKeyed   tokenScript // daybook.Handle
	tokenUnkeyed tokenScript // daybook.Handle with bus.WithoutKey
)

// tokenScript is the body of a handler. Its reply is empty, unless ReturnsFirst gives it the token of the first step.
type tokenScript struct {
	Steps        []tokenStep
	ReturnsFirst bool
}

// tokenCall is a command of the client under test.
type tokenCall struct {
	Before       []tokenItem // another client adds to these first
	Form         string
	Script       tokenScript
	Queued, InTx bool
	Repeated     bool   // the first response is lost
	Stray        string // the kind of an unusable token that an HTTP request also carries
}

type tokenProgram struct {
	Tenant string // empty for a store without tenants
	View   string
	Client string
	Held   tokenItem // the view stops at this item until the client has tried to read
	Calls  []tokenCall
}

// The clients differ in how they pass on their tokens.
const (
	tokenMerges = "Go, with Token.Merge"
	tokenNewest = "HTTP, with the newest token"
	tokenCommas = "HTTP, with all tokens in one line"
	tokenLines  = "HTTP, with one line for each token"
	tokenRouted = "HTTP, through the application's router, with the newest token"
)

// tokenFamily limits the programs that are drawn.
type tokenFamily struct {
	clients, forms []string
	decisions      []tokenAction
	strays         []string
}

func (f tokenFamily) draw(t *rapid.T, group string) tokenProgram {
	items := []tokenItem{{"cached", group, "a"}, {"cached", group, "b"}, {"cached", group, "c"}}
	decided := rapid.SampledFrom(items)
	item := rapid.SampledFrom(slices.Concat(items, []tokenItem{{"snapped", group, "d"}, {"keyed", group, "e"}}))
	p := tokenProgram{
		Tenant: rapid.SampledFrom([]string{"", "acme", "zenith"}).Draw(t, "tenant"),
		View:   rapid.SampledFrom([]string{"four", "one", "inline"}).Draw(t, "view"),
		Client: rapid.SampledFrom(f.clients).Draw(t, "client"),
	}
	for n := range rapid.IntRange(2, 6).Draw(t, "calls") {
		label := fmt.Sprint("call ", n, ": ")
		c := tokenCall{
			Before: rapid.SliceOfN(item, 0, 2).Draw(t, label+"before"),
			Form:   rapid.SampledFrom(f.forms).Draw(t, label+"form"),
			Queued: rapid.IntRange(0, 3).Draw(t, label+"queued") == 3,
			InTx:   rapid.Bool().Draw(t, label+"in a transaction"),
			Stray:  rapid.SampledFrom(f.strays).Draw(t, label+"stray"),
		}
		actions, target, steps := f.decisions, decided, 1
		switch c.Form {
		case "keyed":
			actions, target = tokenKeyedWork, item
		case "unkeyed":
			actions, target, steps = tokenAnyWork, item, rapid.IntRange(1, 3).Draw(t, label+"steps")
		}
		for range steps {
			s := tokenStep{rapid.SampledFrom(actions).Draw(t, label+"action"), target.Draw(t, label+"item"), item.Draw(t, label+"other")}
			c.Script.Steps = append(c.Script.Steps, s)
			c.InTx = c.InTx && s.Action != tokenOwnTx // the two transactions could wait for each other
		}
		c.Script.ReturnsFirst = rapid.Bool().Draw(t, label+"returns a token")
		c.Repeated = c.Form != "unkeyed" && rapid.Bool().Draw(t, label+"repeated")
		p.Calls = append(p.Calls, c)
		if rapid.IntRange(0, 4).Draw(t, label+"second click") == 4 {
			p.Calls = append(p.Calls, c)
		}
	}
	p.Held = rapid.SampledFrom(p.Calls).Draw(t, "held").Script.Steps[0].Item
	return p
}

// tokenModel is the oracle. It counts the events of each item: those that are stored, and those that the client must see.
type tokenModel struct{ stored, owed map[tokenItem]int }

func (m tokenModel) apply(s tokenStep) {
	switch s.Action {
	case tokenRefuse:
		return
	case tokenCompare, tokenCompareAdd:
		m.owed[s.Other] = m.stored[s.Other]
	case tokenBoundary, tokenBoundaryAdd:
		for item, n := range m.stored {
			m.owed[item] = n
		}
	}
	switch s.Action {
	case tokenAdd, tokenCompareAdd, tokenBoundaryAdd, tokenAppend, tokenLockedAppend, tokenOwnTx:
		m.stored[s.Item]++
	case tokenEnsure, tokenExclusive, tokenCompare, tokenNested, tokenCreate:
		m.stored[s.Item] = max(m.stored[s.Item], 1)
	}
	if s.Action == tokenCreate { // it learns only that the item exists
		m.owed[s.Item] = max(m.owed[s.Item], 1)
	} else {
		m.owed[s.Item] = m.stored[s.Item]
	}
}
