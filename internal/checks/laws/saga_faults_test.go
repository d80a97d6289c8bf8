package laws

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// sagaOneStep returns a program whose only order meets a fate in its only step.
func sagaOneStep(s sagaStep, fate sagaFate) sagaProgram {
	s.Name = "debit"
	order := sagaOrder{Process: "one", ID: "1", Fates: map[string]sagaFate{"debit": fate}}
	return sagaProgram{Tenants: []string{""}, Processes: []sagaProcess{{Name: "one", Steps: []sagaStep{s}, Orders: []sagaOrder{order}}}}
}

// Each program obeys the law, and breaks it once its cure is taken out.
func TestLawOfSagasDetectsPlantedFaults(t *testing.T) {
	testscale.Long(t)
	for _, c := range []struct {
		fault   sagaFault
		program sagaProgram
		want    string
	}{
		{sagaUndoesBlindly, sagaOneStep(sagaStep{Form: sagaDecision}, sagaIsDown), "has -1 effects, want 0"},
		{sagaUndoesBlindly, sagaOneStep(sagaStep{Form: sagaAnswered, Deadline: true}, sagaIsSilent), "has -1 effects, want 0"},
		{sagaPresumesNoEffect, sagaOneStep(sagaStep{Form: sagaCaller}, sagaIsVague), "has 1 effects, want 0"},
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
