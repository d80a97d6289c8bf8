package admin

import "github.com/daybook-go/daybook/internal/saga/flow"

// whyLeftOut returns the value of [StepInfo.LeftOut] for a step or item.
func (r *inspection) whyLeftOut(step string) string {
	cause, isChild := flow.GaveUp(r.progress.Extra, step)
	switch why, ok := flow.LeftOut(r.progress.Extra, step); {
	case !ok:
		return ""
	case isChild:
		return describeBlame(cause)
	case why.TimedOut:
		return "missed its deadline"
	}
	return "refused"
}

// describeLeftOut returns the clause that names the steps and items that were left out, if there are any.
func (r *inspection) describeLeftOut() string {
	var names []string
	for _, s := range r.progress.Steps {
		if r.whyLeftOut(s.Name) == "" {
			continue
		}
		name := sanitize(s.Name, 100)
		if why := r.whyGaveUp(s.Name); why != "" {
			name += " (" + sanitize(why, 200) + ")"
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		return ""
	}
	return "; left out: " + joinFirst(names)
}

// emptiedStep returns the step that made the instance compensate because all its items were left out, or "".
func (r *inspection) emptiedStep() (emptied string) {
	_, blamed := flow.SplitOutcome(r.progress.Extra[flow.OutcomeExtra])
	for _, s := range r.progress.Steps {
		if step, item := flow.SplitItem(s.Name); step != blamed || item == "" {
			continue
		}
		if r.whyLeftOut(s.Name) == "" {
			return ""
		}
		emptied = blamed
	}
	return emptied
}
