package aggregate

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// An append names the last event that its decision has seen, so that it fails if a failover has replaced that event.
// Behind a wrapper that translates event IDs, the store would never find that ID.

// findTranslatedIDs reports whether the conflict in err is due to such a wrapper. That is so if the store has denied
// an event that a fresh read returns again. The repositories of the command then stop naming events.
func (c *command) findTranslatedIDs(ctx context.Context, err error) bool {
	conflict, ok := errors.AsType[*eventstore.ConflictError](err)
	if !ok || c.work == nil || conflict.Expected != eventstore.Exactly(conflict.Actual) {
		return false
	}
	// A wrapper may translate the names of streams too, so the version identifies the members.
	var suspects []*repository
	for _, m := range c.work.members {
		if m.base.version != conflict.Actual || m.followed() == uuid.Nil || c.conflicting != nil && m != c.conflicting {
			continue
		}
		if c.abilities.IsOwn() && m.repository.abilities.IsOwn() || !m.readsSameEnd(ctx) {
			return false
		}
		suspects = append(suspects, m.repository)
	}
	for _, r := range suspects {
		r.stopFollowing()
	}
	return len(suspects) > 0
}

// readsSameEnd reports whether the store still returns the last event of the member's base.
func (m *member) readsSameEnd(ctx context.Context) bool {
	for e, err := range m.repository.store.ReadStream(ctx, m.id, eventstore.Range{From: m.base.version, To: m.base.version}) {
		return err == nil && m.base.endsWith(e)
	}
	return false
}

// stopFollowing turns off the check for lost events, and reports that.
func (r *repository) stopFollowing() {
	if r.translatesIDs.Swap(true) {
		return
	}
	reason := ability.Reason{
		Cause: fmt.Sprintf("its store %T returns other event IDs than are stored, so a command can append after an event that a failover has lost",
			r.abilities.Store),
		Remedy: "let the wrapper translate Write.Follows.ID back",
	}
	if hidden := r.wrapped.Load(); hidden != nil && hidden.Speedups != nil {
		r.reportOff(hidden, ability.LostEventCheck, reason)
		return
	}
	r.logger().Warn("aggregate: the check for lost events is off", "category", r.typ.category, "cause", reason.Cause, "remedy", reason.Remedy)
}
