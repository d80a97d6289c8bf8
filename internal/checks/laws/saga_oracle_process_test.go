package laws

import "slices"

// sagaOutcome is what becomes of an order, or of some of its steps. Work is named by step, key and item.
type sagaOutcome struct {
	// ends has the ends that are allowed. There are several if parallel work goes wrong in different ways. For steps,
	// sagaCompleted means that their parent goes on, and sagaCompensated that it gives up.
	ends  []sagaEnd
	begun []string // the work that may start
	// done has the work that stands if the parent goes on, and leftOut the work that it goes on without.
	done, leftOut []string
	// jammed is set if the work, unless it is interrupted, ends with a refused undo. An optional child's parent still goes on.
	jammed bool
}

func (r sagaOutcome) may(end sagaEnd) bool { return slices.Contains(r.ends, end) }

// allow adds an end, and forbid removes one.
func (r *sagaOutcome) allow(end sagaEnd) {
	if !r.may(end) {
		r.ends = append(r.ends, end)
	}
}

func (r *sagaOutcome) forbid(end sagaEnd) {
	r.ends = slices.DeleteFunc(r.ends, func(e sagaEnd) bool { return e == end })
}

// join adds the outcome of further work. The parent goes on only if both do.
func (r *sagaOutcome) join(next sagaOutcome) {
	if !next.may(sagaCompleted) {
		r.forbid(sagaCompleted)
	}
	for _, end := range next.ends {
		if end != sagaCompleted {
			r.allow(end)
		}
	}
	r.jammed = r.jammed || next.jammed
	r.begun = append(r.begun, next.begun...)
	r.done = append(r.done, next.done...)
	r.leftOut = append(r.leftOut, next.leftOut...)
}

func sagaGoesOn() sagaOutcome { return sagaOutcome{ends: []sagaEnd{sagaCompleted}} }

// outcome returns what becomes of an order.
func (p sagaProcess) outcome(o sagaOrder) sagaOutcome {
	r := sagaScope{order: o, afterPivot: p.AfterPivot}.sequence(p.Steps)
	if r.jammed {
		r.forbid(sagaCompleted)
	}
	switch {
	case o.Cancel == "", o.Cancel == sagaAfterwards && !r.may(sagaStuck):
		return r
	case o.Cancel == sagaAtRest: // the generator lets such an order wait before its pivot
		r.ends = nil
	}
	r.allow(sagaCompensated)
	if o.anyIrreversible(r.begun) {
		r.allow(sagaStuck)
	}
	return r
}

func (o sagaOrder) anyIrreversible(works []string) bool {
	return slices.ContainsFunc(works, func(work string) bool { return o.fate(work) == sagaIrreversible })
}

// sagaScope is the place of a step in a running order.
type sagaScope struct {
	order      sagaOrder
	key        string // of the child around it
	afterPivot bool
	nested     bool // in a child, which a sibling can interrupt
}

func (c sagaScope) sequence(steps []sagaStep) sagaOutcome {
	r := sagaGoesOn()
	for _, s := range steps {
		next := c.step(s)
		mustUndo := r.done
		if s.startsAtOnce() {
			mustUndo = slices.Concat(r.done, next.begun)
		}
		r.join(next)
		if next.may(sagaCompensated) && c.order.anyIrreversible(r.begun) {
			r.allow(sagaStuck)
			certain := c.order.anyIrreversible(mustUndo)
			r.jammed = r.jammed || certain
			if certain && !c.nested {
				r.forbid(sagaCompensated)
			}
		}
		if !r.may(sagaCompleted) {
			break
		}
		c.afterPivot = c.afterPivot || s.Pivot
	}
	return r
}

// startsAtOnce reports whether all work of a step starts before any of it can go wrong.
func (s sagaStep) startsAtOnce() bool {
	return s.Form != sagaSequence && s.Form != sagaChildren && !slices.ContainsFunc(s.Members, func(member sagaStep) bool {
		return !member.startsAtOnce() || member.waits() || member.DeadlineAt > 0
	})
}

func (c sagaScope) step(s sagaStep) sagaOutcome {
	r := sagaGoesOn()
	if c.order.fate(s.Name+c.key) == sagaIsSkipped {
		return r
	}
	if s.Form == sagaTogether {
		for _, member := range s.Members {
			r.join(c.step(member))
		}
		return r
	}
	leftOut := 0
	for n, work := range s.parts(c.key) {
		var part sagaOutcome
		switch s.Form {
		case sagaSequence:
			part = c.child(s, work)
		case sagaChildren:
			part = sagaScope{order: c.order, key: s.Items[n], afterPivot: c.afterPivot}.child(s, work)
		default:
			part = c.work(s, work)
		}
		if slices.Contains(part.leftOut, work) {
			leftOut++
		}
		r.join(part)
	}
	if s.Items != nil && leftOut == len(s.Items) && !c.afterPivot {
		r.forbid(sagaCompleted)
		r.allow(sagaCompensated)
	}
	return r
}

// child returns the outcome of one child of s, which is named work.
func (c sagaScope) child(s sagaStep, work string) sagaOutcome {
	c.afterPivot = c.afterPivot && !s.Optional
	c.nested = true
	r := c.sequence(s.Members)
	if !s.Optional || !r.may(sagaCompensated) {
		r.done = append(r.done, work)
		return r
	}
	r.forbid(sagaCompensated)
	r.allow(sagaCompleted)
	r.done, r.leftOut = nil, []string{work}
	return r
}

func (c sagaScope) work(s sagaStep, work string) sagaOutcome {
	r := sagaOutcome{begun: []string{work}}
	fate := c.order.fate(work)
	if c.order.fate(s.Name+c.key) == sagaIsOverdue {
		fate, r.begun = sagaIsOverdue, nil
	}
	switch {
	case fate.succeeds():
		r.ends, r.done = []sagaEnd{sagaCompleted}, []string{work}
	case fate == sagaIsVague:
		r.ends = []sagaEnd{sagaStuck}
	case s.Optional && (s.Deadline || fate.refusesEarly() || fate == sagaRefusesLate):
		r.ends, r.leftOut = []sagaEnd{sagaCompleted}, []string{work}
	case c.afterPivot, fate == sagaIsSilent && !s.Deadline, s.NoUndo && !fate.refusesEarly():
		r.ends = []sagaEnd{sagaStuck}
	default:
		r.ends = []sagaEnd{sagaCompensated}
	}
	return r
}

// effects returns the effects that stand after an order has ended, by the target of each piece of work.
func (r sagaOutcome) effects(p sagaProcess, o sagaOrder, end sagaEnd) map[string]int {
	effects := map[string]int{}
	p.visitWork(func(s sagaStep, work string) {
		effects[o.ID+work] = 0
		if end == sagaCompleted && slices.Contains(r.done, work) && s.Form != sagaWait && s.Form != sagaPause && o.fate(work) != sagaIsFree {
			effects[o.ID+work] = 1
		} else if s.Harmless {
			delete(effects, o.ID+work)
		}
	})
	return effects
}

// untouched returns the targets that must get no command. The effect of a transfer happens outside the saga, at any time.
func (r sagaOutcome) untouched(p sagaProcess, o sagaOrder) (targets []string) {
	p.visitWork(func(s sagaStep, work string) {
		if s.Form != sagaTransfer && !slices.Contains(r.begun, work) {
			targets = append(targets, o.ID+work)
		}
	})
	return targets
}

func (p sagaProcess) visitWork(visit func(s sagaStep, work string)) {
	sagaVisit(p.Steps, "", func(s sagaStep, key string) bool {
		if s.Members == nil {
			for _, work := range s.parts(key) {
				visit(s, work)
			}
		}
		return true
	})
}
