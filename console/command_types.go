package console

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
)

// commandTypesPage does not refresh itself, because it reads every unfinished command.
func commandTypesPage(ctx context.Context, r *request) (page, error) {
	types, err := r.commands().Types(ctx, r.tenant())
	if err != nil {
		return page{}, err
	}
	registered, err := r.reader().CommandTypes(ctx)
	for _, name := range registered { // after the types that have work
		if !slices.ContainsFunc(types, func(t commandadmin.Type) bool { return t.Type == name }) {
			types = append(types, commandadmin.Type{Type: name})
		}
	}
	return page{Template: "command-types", Title: "Command types", Static: true, Data: commandTypes(types),
		Subtitle: "Every registered type, with its queued commands and why they wait. Reload the page to count again."}, err
}

type commandTypes []commandadmin.Type

// Idle reports whether no type is paused, or has failed or unfinished commands.
func (all commandTypes) Idle() bool {
	return !slices.ContainsFunc(all, func(t commandadmin.Type) bool { return t.Waiting+t.Running+t.Failed > 0 || !t.PausedAt.IsZero() })
}

func commandTypeAction(verb string) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		name := strings.TrimSpace(r.param("type"))
		if name == "" {
			return action{}, badRequest("No type is given. Enter a command type, such as `order.place`.")
		}
		paused, err := r.commands().Paused(ctx, name)
		if err != nil {
			return action{}, err
		}
		a := action{
			Button: "Resume", Back: link("command-types"), State: fmt.Sprint(paused), Facts: []fact{{"Type", name}},
			Text: "The queued commands of this type start again, within about a second.",
		}
		change := r.commands().Resume
		switch {
		case verb == "resume" && !paused:
			return action{}, conflict("The command type %.200q is not paused.", name)
		case verb == "pause" && paused:
			return action{}, conflict("The command type %.200q is paused already.", name)
		case verb == "pause":
			if nearest, err := browse.CommandTypeNames.LookUp(ctx, r.reader(), name); err != nil {
				return action{}, err
			} else if nearest != "" {
				return action{}, notFound("There is no command type %.200q; %s.", name, nearest)
			}
			change = r.commands().Pause
			a.Button = "Pause"
			a.Text = "Within about a second, the queued commands of this type stop starting, for all tenants. They keep their order and use no attempt. " +
				"Running attempts continue, deadlines and cancellations still apply, and a synchronous Send is not affected."
		}
		a.Title = a.Button + " " + name + "?"
		a.Run = func(ctx context.Context, reason string) (string, error) {
			done, err := change(ctx, name, r.user.Name, reason)
			return done.Result, err
		}
		return a, nil
	}
}

// selectionAction retries or cancels the commands that match the filter of the list. The form keeps the last position
// and the count that the operator saw, because a busy queue would never match a fingerprint.
func selectionAction(verb string) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		q, err := r.commandQuery()
		if err != nil {
			return action{}, err
		} else if q == (commandadmin.Query{}) {
			return action{}, badRequest("No commands are selected. Choose a state or a type in the list first.")
		}
		var through int64
		var confirmed int
		if r.http.PostForm.Has("nonce") {
			if _, err := fmt.Sscan(r.http.PostForm.Get("through")+" "+r.http.PostForm.Get("count"), &through, &confirmed); err != nil || through < 1 {
				return action{}, badRequest("The selection was not confirmed. Submit it from its confirmation page.")
			}
		}
		s, err := r.commands().Select(ctx, verb, q, through)
		if err != nil {
			return action{}, err
		} else if err := s.CheckEmpty(); err != nil {
			return action{}, conflict("Nothing to do: %v.", err)
		}
		a := action{
			Button: "Retry " + plural(s.Commands, "command"), Back: commandsLink("commands", q),
			Hidden: []fact{{"through", fmt.Sprint(s.Through)}, {"count", fmt.Sprint(s.Commands)}},
			Text:   "Failed commands are queued again in their original order, and the others skip their backoff. Check that the failed attempts did not take effect in another system.",
			Facts:  []fact{{"Selection", s.Filter}, {"Failed", number(s.Failed)}, {"Unfinished", number(s.Commands - s.Failed)}},
		}
		if verb == "cancel" {
			a.Button = "Cancel " + plural(s.Commands, "command")
			a.Danger = true
			a.Text = "Unfinished commands are cancelled, and failed ones are dismissed. A running attempt may still take effect. This cannot be reversed."
		}
		if verb == "cancel" && s.Failed == s.Commands {
			a.Button = "Dismiss " + plural(s.Commands, "command")
			a.Text = "The failed commands leave the list, and are not executed again. Effects of their attempts are not undone. This cannot be reversed."
		}
		if len(s.LeftOut) > 0 {
			a.Facts = append(a.Facts, fact{"Left out", s.LeftOutText()})
		}
		a.Title = a.Button + "?"
		a.Run = func(ctx context.Context, reason string) (string, error) {
			if s.Commands > confirmed {
				return "", conflict("%s are selected by now, not %s. Check the details and confirm again.", plural(s.Commands, "command"), number(confirmed))
			}
			done, err := r.commands().Apply(ctx, s, commandadmin.Options{Actor: r.user.Name, Reason: reason})
			if err != nil && done.Commands > 0 {
				return fmt.Sprintf("Stopped after %s of %s. Repeat the action for the rest, or use the CLI, which has no time limit.",
					number(done.Commands), plural(s.Commands, "command")), nil
			}
			return done.Result, err
		}
		return a, nil
	}
}
