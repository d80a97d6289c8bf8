package names

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
)

// ledgerScope is the key of the row in the shapes table that stores the ledger.
const ledgerScope = "names"

// Checker compares the names that the running code registers with the names in the store.
type Checker struct {
	Shapes shapecheck.Checker
	Claims []Claim
	// Program is the path of the main package, or empty if that is not known.
	Program string
	// Sagas lists the sagas that are installed in the store.
	Sagas []InstalledSaga
	// Accept lists the findings that the user has accepted in Config.Accept. Check allows a rename that is listed here.
	Accept []string
}

// CheckWithRenames returns an error for each new name that clearly replaces a stored name, and the findings of
// [Checker.Renames] that it does not refuse. It writes nothing. The returned function saves the registered names; call
// it once the application is certain to start.
func (c Checker) CheckWithRenames(ctx context.Context) (found []finding.Finding, record func() error, err error) {
	state, row, err := c.compare(ctx)
	if err != nil {
		return nil, nil, err
	}
	renames, err := c.renames(ctx, state)
	if err != nil {
		return nil, nil, err
	}
	var refusals []error
	for _, r := range renames {
		if r.certain && !r.Accepted {
			refusals = append(refusals, refusal{r.Finding, r.call})
		} else {
			found = append(found, r.Finding)
		}
	}
	return found, func() error {
		if saved, err := c.save(ctx, state, row); saved || err != nil {
			return err
		}
		_, record, err := c.CheckWithRenames(ctx)
		if err != nil {
			return err
		}
		return record()
	}, errors.Join(refusals...)
}

// Renames returns a finding for each stored name that this release or an earlier one may have renamed. If this
// release's names are already in the ledger, Renames also records that they are still in use.
func (c Checker) Renames(ctx context.Context) (found []finding.Finding, _ error) {
	state, row, err := c.compare(ctx)
	if err == nil && !state.changed {
		_, err = c.save(ctx, state, row)
	}
	if err != nil {
		return nil, err
	}
	renames, err := c.renames(ctx, state)
	for _, r := range renames {
		found = append(found, r.Finding)
	}
	return found, err
}

// Unclaimed returns a finding for each stored name that no running code seems to register. It omits the names that
// [Checker.Renames] reports.
func (c Checker) Unclaimed(ctx context.Context) (found []finding.Finding, _ error) {
	state, _, err := c.compare(ctx)
	if err == nil {
		err = c.markPending(ctx, state.inventory)
	}
	if err != nil {
		return nil, err
	}
	renamed := state.renamed()
	for _, old := range state.sorted() {
		inUse := state.claimed[old.Name] || slices.Contains(renamed, old) && old.Kind != Command || state.claimedElsewhere(old)
		if !inUse && !slices.Contains([]activity{empty, paused, retired}, old.state) {
			found = append(found, c.unclaimedFinding(old.Name))
		}
	}
	return found, nil
}

func (c Checker) compare(ctx context.Context) (_ *comparison, _ *shapecheck.Row, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("check the stored names: %w", err)
		}
	}()
	l := ledger{}
	row, err := c.Shapes.Load(ctx, ledgerScope, &l)
	if err != nil {
		return nil, nil, err
	}
	v, err := c.readInventory(ctx)
	if err != nil {
		return nil, nil, err
	}
	state := newComparison(v, l, c.Program, c.Claims)
	hasAdded := func(kind Kind) bool {
		return slices.ContainsFunc(state.added, func(claim Claim) bool { return claim.Kind == kind })
	}
	if hasAdded(Command) && slices.ContainsFunc(state.missing, isCommand) {
		if err := c.markPending(ctx, v); err != nil {
			return nil, nil, err
		}
	}
	for _, old := range state.missing {
		if hasAdded(Aggregate) && old.Kind == Aggregate && old.undeclared {
			if err := c.sampleEvents(ctx, old); err != nil {
				return nil, nil, err
			}
		}
	}
	state.advance()
	return state, row, nil
}

func (c Checker) save(ctx context.Context, state *comparison, row *shapecheck.Row) (saved bool, err error) {
	if !state.changed && !state.heartbeatDue {
		return true, nil
	}
	row.Optional = !state.changed
	if saved, err = c.Shapes.Save(ctx, row); err != nil {
		err = fmt.Errorf("record the registered names: %w", err)
	}
	return saved, err
}

func isCommand(n *storedName) bool { return n.Kind == Command }

type rename struct {
	finding.Finding
	certain bool
	call    bool // the old name is the command type of a saga's call
}

// renames returns the suspected renames that can do harm.
func (c Checker) renames(ctx context.Context, state *comparison) (found []rename, _ error) {
	// A renamed command is harmless once the idempotency keys from before the rename have expired.
	renamed := slices.DeleteFunc(state.renamed(), func(old *storedName) bool {
		return old.Kind == Command && state.keyRotation >= state.ledger.entryOf(old.Name).Turn+2
	})
	if slices.ContainsFunc(renamed, isCommand) {
		if err := c.markPending(ctx, state.inventory); err != nil {
			return nil, fmt.Errorf("check the stored names: %w", err)
		}
	}
	for _, old := range renamed {
		remedy := c.callRemedy(old.Name)
		call := remedy != ""
		if old.state != empty || old.Kind == Command && state.hasKeys && !call { // no client retries a call
			f := []finding.Finding{renameFinding(old, state.ledger.entryOf(old.Name).Successor)}
			if call { // all calls of a saga have the same payload, so the successor is only a guess
				f[0].Cause, f[0].Remedy = fmt.Sprintf("the call %q is no longer defined, so its queued commands fail", old.Name.Name), remedy
			}
			certain := state.certain[old.Name] && old.state != empty
			commandsFail := old.Kind == Command && old.state != empty // whether or not this is a rename
			f[0].Guess = !certain && !commandsFail
			finding.Accept(f, c.Accept)
			found = append(found, rename{f[0], certain, call})
		}
	}
	return found, nil
}

// refusal is the error for a rename.
type refusal struct {
	finding.Finding
	call bool // the queued calls fail whether or not this is a rename, so accepting it is no remedy
}

func (r refusal) Error() string {
	if r.call {
		return r.Cause + ": " + r.Remedy
	}
	return fmt.Sprintf("%s: %s; if this is not a rename, add %q to Config.Accept", r.Cause, r.Remedy, r.ID())
}

// Is matches [shape.ErrIncompatible].
func (refusal) Is(target error) bool { return target == shape.ErrIncompatible }

func renameFinding(old *storedName, successor string) finding.Finding {
	name := old.Name.Name
	harm, declaration := "", fmt.Sprintf("Name: %q", name)
	switch old.Kind {
	case Aggregate:
		harm, declaration = "every stored aggregate looks empty", fmt.Sprintf("aggregate.Define(%q, ...)", name)
	case Command:
		harm, declaration = "its queued commands fail", fmt.Sprintf("daybook.Command(app, %q, ...)", name)
		if old.state == empty {
			harm = "a retry under an idempotency key from before the rename fails as a reused key"
		}
	case Projection:
		harm = "the handlers repeat or miss messages and commands"
	case Inbox:
		harm = "messages are applied again or missed"
	case Job:
		harm = "both names fire during a deployment or after a rollback, and unfinished firings are abandoned"
	case Topic:
		harm, declaration = "its subscribers receive no further events", fmt.Sprintf("app.Publish(%q, ...)", name)
	}
	return finding.Finding{
		Code: "renamed-" + string(old.Kind), Subject: name, AfterRollback: true,
		Cause:  fmt.Sprintf("%s %q seems to replace the stored %q, which is no longer registered, so %s", old.Kind, successor, name, harm),
		Remedy: fmt.Sprintf("keep the stored name with `%s`, and rename only Go identifiers", declaration),
	}
}

func (c Checker) unclaimedFinding(n Name) finding.Finding {
	harm, removal := "", "accept this finding"
	switch n.Kind {
	case Aggregate:
		harm = "its streams cannot be loaded"
	case Command:
		harm, removal = "its queued commands will fail", "send them again under a registered name"
	case Projection:
		harm, removal = "its tables are no longer updated", "pause it and drop its versions; see `"+safetext.Command("daybook projection show %s", n.Name)+"`"
	case Saga:
		harm, removal = "its events start nothing", "run `"+safetext.Command("daybook saga retire %s --reason WHY", n.Name)+"`"
	case Inbox:
		harm, removal = "its messages are not applied", "run `"+safetext.Command("daybook retire %s --reason WHY", n.Name)+"`"
	case Job:
		harm = "it no longer fires"
	case Topic:
		harm = "its subscribers receive no further events"
	case Group:
		harm = "its state in `daybook status` is no longer updated"
	}
	remedy := "register it under this name; if it was removed on purpose, " + removal
	return finding.Finding{
		Code: "unclaimed-" + string(n.Kind), Subject: n.Name, AfterRollback: true,
		Cause:  fmt.Sprintf("%s %q is stored, but no running code seems to register it, so %s", n.Kind, n.Name, harm),
		Remedy: cmp.Or(c.callRemedy(n), remedy),
	}
}
