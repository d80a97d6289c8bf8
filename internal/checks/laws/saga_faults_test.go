package laws

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// sagaOneStep returns a program whose only order meets a fate in its only step.
func sagaOneStep(s sagaStep, fate sagaFate, order sagaOrder) sagaProgram {
	s.Name = "debit"
	order.Process, order.ID, order.Fates = "one", "1", map[string]sagaFate{"debit": fate}
	return sagaProgram{Tenants: []string{""}, Processes: []sagaProcess{{Name: "one", Steps: []sagaStep{s}, Orders: []sagaOrder{order}}}}
}

// Each program obeys the law, and breaks it once its cure is taken out.
func TestLawOfSagasDetectsPlantedFaults(t *testing.T) {
	testscale.Long(t)
	free := sagaOneStep(sagaStep{Form: sagaDecision}, sagaIsFree, sagaOrder{})
	free.Processes[0].Steps = append(free.Processes[0].Steps, sagaStep{Name: "ship", Form: sagaCaller})
	free.Processes[0].Orders[0].Fates["ship"] = sagaRefuses
	hasty := sagaScript{ID: "1", Hasty: true, Waves: [][]sagaSend{{{"tell", "ann", sagaRefuses}, {"pay", "ann", sagaSucceeds}}}}
	for _, c := range []struct {
		fault   sagaFault
		program sagaProgram
		want    string
	}{
		{sagaUndoesBlindly, sagaOneStep(sagaStep{Form: sagaDecision}, sagaIsDown, sagaOrder{}), "has -1 effects, want 0"},
		{sagaUndoesBlindly, sagaOneStep(sagaStep{Form: sagaAnswered, Deadline: true}, sagaIsSilent, sagaOrder{}), "has -1 effects, want 0"},
		{sagaPresumesNoEffect, sagaOneStep(sagaStep{Form: sagaCaller}, sagaIsVague, sagaOrder{}), "has 1 effects, want 0"},
		{sagaUndoesBlindly, free, "has -1 effects, want 0"},
		{sagaDropsStarts, sagaOneStep(sagaStep{Form: sagaDecision}, sagaSucceeds, sagaOrder{Twice: true}), "has a held start: false"},
		{sagaEndsOverEffects, sagaProgram{Tenants: []string{""}, Flows: []sagaScript{hasty}}, "effects, want 0"},
		{sagaDropsEarlier, sagaOneStep(sagaStep{Form: sagaTransfer, Deadline: true}, sagaSucceeds, sagaOrder{Signals: sagaBefore}), "has 1 effects, want 0"},
		{sagaChangesKeys, sagaOneStep(sagaStep{Form: sagaCaller}, sagaRecovers, sagaOrder{}), "effects, want 0"},
	} {
		t.Run(string(c.fault), func(t *testing.T) {
			for _, violation := range sagaRun(t, c.program, nil) {
				t.Errorf("without the fault: %s", violation)
			}
			c.program.Planted = c.fault
			if found := sagaRun(t, c.program, nil); !slices.ContainsFunc(found, func(v string) bool { return strings.Contains(v, c.want) }) {
				t.Errorf("got the violations %q, want one with %q", found, c.want)
			}
		})
	}
}
