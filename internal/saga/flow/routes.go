package flow

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Meaning is what an event means to the instance that it reaches. It is stored.
type Meaning string

// The meanings of an event.
const (
	Succeeds Meaning = "s"
	Refuses  Meaning = "r"
	Fails    Meaning = "f"
	Cancels  Meaning = "c" // Process.CancelOn
	Prevents Meaning = "u" // saga.Unless
	Triggers Meaning = "t" // a reaction of a flow
)

// Route is one way in which events of a type reach an instance that has started.
type Route struct {
	Step    string // empty unless the event answers a step of a process
	Meaning Meaning
	ByKey   bool
	Type    string
}

// Router is a [Machine] that can be compared with its stored instances. Every machine of package saga is one.
type Router interface {
	Machine
	// Routes returns the routes of the definition, in a fixed order. The caller must not change them.
	Routes() []Route
	// CheckPending returns an error if the machine cannot process one of the instance's early answers or timers.
	CheckPending(i *Instance, timers []string) error
}

// RoutesExtra is the entry of Instance.Extra that holds the routes with which a process or flow began. It is stored.
// Instances of earlier releases lack it, and so do those without routes.
const RoutesExtra = "routes:"

const byKeyMark = "k"

// EncodeRoutes returns the value of [RoutesExtra]. It has a word such as "pay/s/k/payment.taken" for each route.
func EncodeRoutes(routes []Route) string {
	words := make([]string, len(routes))
	for n, r := range routes {
		mark := ""
		if r.ByKey {
			mark = byKeyMark
		}
		words[n] = strings.Join([]string{r.Step, string(r.Meaning), mark, url.PathEscape(r.Type)}, "/")
	}
	return strings.Join(words, " ")
}

// decodeRoutes omits a word of another form, which a later release may have written.
func decodeRoutes(text string) (routes []Route) {
	for word := range strings.FieldsSeq(text) {
		fields := strings.Split(word, "/")
		if len(fields) != 4 {
			continue
		}
		if eventType, err := url.PathUnescape(fields[3]); err == nil {
			routes = append(routes, Route{Step: fields[0], Meaning: Meaning(fields[1]), ByKey: fields[2] == byKeyMark, Type: eventType})
		}
	}
	return routes
}

// IsOpen reports whether the instance waits for the route's event, or may do so later.
func (r Route) IsOpen(i *Instance) bool {
	switch {
	case r.Meaning == Triggers:
		return !i.State.Over() && i.Extra[EndingExtra] == ""
	case i.State != Running:
		return false
	case r.Meaning == Prevents:
		return len(i.Steps) == 0
	}
	nesting := NestingOf(i.Extra)
	return slices.ContainsFunc(nesting.StoredNames(i, r.Step), func(name string) bool {
		s := i.Step(name) // that of a step with items waits as long as any item does
		isOpen := s == nil || s.State == Waiting || s.State == RetryLater || s.Again || i.Extra[StuckExtra+s.Name] != ""
		return isOpen && nesting.GoesOn(i, name)
	})
}

func (r Route) String() string {
	event := fmt.Sprintf("%q", r.Type)
	if r.ByKey {
		event += " by key"
	}
	switch r.Meaning {
	case Succeeds:
		return fmt.Sprintf("%s as the success of step %q", event, r.Step)
	case Refuses:
		return fmt.Sprintf("%s as the refusal of step %q", event, r.Step)
	case Fails:
		return fmt.Sprintf("%s as a failure of step %q", event, r.Step)
	case Cancels, Prevents:
		return event + " as a request to cancel"
	}
	return event
}

// RouteCheck finds the instances that expect an event which their definition no longer passes to them.
type RouteCheck struct {
	// accepted has the definition's routes under every name of their events. A route by key also serves by causation.
	accepted map[Route]bool
	// dropped lists the former types that no version reads, and added the routes whose type is not a former one.
	dropped []string
	added   []Route
}

// NewRouteCheck returns the check for one of all registered definitions. former lists the event types that an earlier
// release read in any version of the saga. It is the only evidence about an instance without [RoutesExtra].
func NewRouteCheck(p Parts, all []Parts, former []string) RouteCheck {
	c := RouteCheck{accepted: map[Route]bool{}}
	for _, r := range p.Machine.(Router).Routes() {
		names := p.StoredTypes([]string{r.Type})
		for _, name := range names {
			c.accepted[Route{r.Step, r.Meaning, r.ByKey, name}] = true
			c.accepted[Route{r.Step, r.Meaning, false, name}] = true
		}
		wasRead := slices.ContainsFunc(names, func(name string) bool { return slices.Contains(former, name) })
		if !wasRead && r.Meaning != Prevents { // a delayed command has no versions, so it can only be changed in place
			c.added = append(c.added, r)
		}
	}
	versions := slices.DeleteFunc(slices.Clone(all), func(o Parts) bool { return o.Machine == nil || o.Machine.Name() != p.Machine.Name() })
	read := TypesOf(versions)
	c.dropped = slices.DeleteFunc(slices.Clone(former), func(name string) bool { return slices.Contains(read, name) })
	return c
}

// Change describes the lost route, as the predicate of a sentence about instances. It returns "" if there is none. The
// instance needs only its State, Steps and Extra.
func (c RouteCheck) Change(i *Instance) string {
	text, recorded := i.Extra[RoutesExtra]
	for _, r := range decodeRoutes(text) {
		if r.IsOpen(i) && !c.accepted[r] {
			return fmt.Sprintf("expect %s, which this version no longer declares", r)
		}
	}
	if recorded || len(c.dropped) == 0 {
		return ""
	}
	for _, r := range c.added {
		if r.IsOpen(i) {
			return fmt.Sprintf("would now expect %s, but began when the saga read %q instead", r, c.dropped)
		}
	}
	return ""
}
