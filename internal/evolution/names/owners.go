package names

import (
	"context"
)

// Owner says who is responsible for the work that is stored under a name.
type Owner int

// The owners of a name.
const (
	Nobody Owner = iota
	ThisRelease
	AnotherProgram
)

// Owners returns the owner of each name that has one, as if the release had started. It writes nothing.
func (c Checker) Owners(ctx context.Context) (map[Name]Owner, error) {
	before := ledger{}
	if _, err := c.Shapes.Load(ctx, ledgerScope, &before); err != nil {
		return nil, err
	}
	state, _, err := c.compare(ctx)
	if err != nil {
		return nil, err
	}
	owners := map[Name]Owner{}
	hasStarted := false
	for _, claim := range c.Claims {
		owners[claim.Name] = ThisRelease
		e := before.entryOf(claim.Name)
		hasStarted = hasStarted || e.Application > 0 && !state.isForeign(e)
	}
	for _, old := range state.missing {
		e := before.entryOf(old.Name)
		if e.Dropped || state.now.Sub(e.Seen) >= claimTimeout {
			continue
		}
		otherProgram := state.isForeign(e)
		otherApplication := !state.ownApplications[e.Application]
		// A program that the ledger does not know may be the next release of one with the same path or the same names.
		if otherProgram && otherApplication || hasStarted && (otherProgram || otherApplication) {
			owners[old.Name] = AnotherProgram
		}
	}
	return owners, nil
}
