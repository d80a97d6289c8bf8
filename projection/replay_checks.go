package projection

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// startReplay returns a replay of the view in memory.
func (c *compiled) startReplay() replaycheck.Run {
	rows := map[rowKey]any{}
	return replaycheck.Run{
		State: func() any { return c.typedRows(rows) },
		ApplyAll: func(events []eventstore.RecordedEvent) error {
			unselected := func(e eventstore.RecordedEvent) bool { return !upcast.Selects(c.names, e.Type, e.Metadata.Headers) }
			return c.replay(slices.DeleteFunc(slices.Clone(events), unselected), rows, nil)
		},
	}
}

// typedRows returns rows as a map[K]S, like [View.Replay]. It returns rows itself if they belong to tenants.
func (c *compiled) typedRows(rows map[rowKey]any) any {
	typed := reflect.MakeMap(reflect.MapOf(c.view.keyType(), c.view.stateType()))
	for k, state := range rows {
		if k.tenant != "" {
			return rows
		}
		typed.SetMapIndex(reflect.ValueOf(k.key), valueAt(state))
	}
	return typed.Interface()
}
