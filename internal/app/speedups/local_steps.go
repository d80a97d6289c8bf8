package speedups

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/conduct"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// localSagas returns the versions of each saga that has a step which could be local in this process.
func (s Setup) localSagas() map[string][]flow.Parts {
	if !s.RunsSagas {
		return nil
	}
	local := map[reflect.Type]bool{}
	for name, chain := range inner.Of(s.Bus).StoredTypes() {
		if inner.Of(s.Bus).RouteInfo(name).CanBeLocal() {
			local[chain.GoType()] = true
		}
	}
	sagas := map[string][]flow.Parts{}
	for _, p := range s.Program.SagaParts() {
		if _, copyable := p.Machine.(flow.Copier); copyable {
			sagas[p.Machine.Name()] = append(sagas[p.Machine.Name()], p)
		}
	}
	maps.DeleteFunc(sagas, func(_ string, versions []flow.Parts) bool { return !hasStepOf(versions, local) })
	return sagas
}

// localSteps explains the obstacles of each saga. An obstacle of all sagas gives equal entries.
func (s Setup) localSteps(sagas map[string][]flow.Parts) (all []ability.Off) {
	for _, name := range slices.Sorted(maps.Keys(sagas)) {
		versions := sagas[name]
		for _, obstacle := range staging.Obstacles(versions, s.LocalBudget, len(s.Unshared) == 0, s.Program.EventTopic != nil) {
			all = append(all, s.explainObstacle(obstacle, name, versions)...)
		}
	}
	return append(all, s.inlineHandlers(ability.LocalSteps)...)
}

// hasStepOf reports whether a step sends a command of one of the types. Undos and final commands are never local.
func hasStepOf(versions []flow.Parts, types map[reflect.Type]bool) bool {
	for _, p := range versions {
		for _, send := range p.Sends {
			if send.Step != "" && send.Field != "Undo" && types[send.Payload] {
				return true
			}
		}
	}
	return false
}

func (s Setup) explainObstacle(obstacle staging.Obstacle, saga string, versions []flow.Parts) []ability.Off {
	var reasons []ability.Reason
	switch obstacle {
	case staging.NoSharedCommits:
		reasons = s.Unshared
	case staging.NoBudget:
		reasons = s.withoutBudget()
	case staging.ReadsTopic:
		reasons = []ability.Reason{{
			Cause:  fmt.Sprintf("sagas read topic %q from a broker", s.Program.EventTopic.Config.Topic),
			Remedy: "remove App.Subscribe, so that they read the log",
		}}
	case staging.PersonalFields:
		return []ability.Off{{Speedup: ability.LocalSteps, Subject: fmt.Sprintf("saga %q", saga), Reason: ability.Reason{
			Cause:  "it uses types with personal fields: " + strings.Join(staging.PersonalTypes(versions), ", "),
			Remedy: "keep personal data in events that the saga does not read, and give its state and commands only IDs",
		}}}
	}
	return ofApp(ability.LocalSteps, reasons...)
}

func (s Setup) withoutBudget() []ability.Reason {
	if s.LocalBudget < 0 {
		return []ability.Reason{{Cause: "Config.Sagas.LocalBudget is negative", Remedy: "set Config.Sagas.LocalBudget to 10 ms"}}
	}
	return s.blameMiddleware(conduct.Level.ActsOnLocalSteps, ability.Reason{
		Cause:  "could act on a command that is never sent",
		Remedy: declareMiddleware + ", or set Config.Sagas.LocalBudget to 10 ms if it may see such a command, or one command twice",
	})
}
