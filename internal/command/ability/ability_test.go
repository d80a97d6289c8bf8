package ability_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
)

func TestOwnStoreIsResolvedWithoutAllocating(t *testing.T) {
	store := memory.New(memory.Config{})
	var err error
	if n := testing.AllocsPerRun(100, func() { _, err = ability.Own(store) }); n != 0 || err != nil {
		t.Errorf("got %v allocations and %v, want neither", n, err)
	}
}
