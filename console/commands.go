package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func (r *request) commands() commandadmin.Admin {
	return commandadmin.Admin{DB: r.pool, Schema: r.schema}
}

// omitCommands lets a page that also shows other things work without the grants on commands. It returns other errors.
func (r *request) omitCommands(err error) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		r.notice, err = "Commands are left out. "+classify(err).Title+". "+classify(err).Text, nil
	}
	return err
}

type commandView struct{ commandadmin.Command }

func (r *request) viewCommand(c commandadmin.Command) commandView {
	r.hideErrors(&c.Error)
	return commandView{c}
}

func (r *request) viewCommands(all []commandadmin.Command) (views []commandView) {
	for _, c := range all {
		views = append(views, r.viewCommand(c))
	}
	return views
}

// Detail returns the command's error, or why it waits, or who sent it.
func (c commandView) Detail() string {
	if c.Answer != "" {
		return "executed, and answered as " + c.Answer
	}
	detail := cmp.Or(c.Error, c.WaitsFor.Text())
	if detail == "" && c.Saga != "" {
		return "sent by " + c.Saga + " " + c.SagaKey
	}
	return detail
}

// Time returns when the command finished, or else when it was enqueued.
func (c commandView) Time() time.Time { return cmp.Or(c.FinishedAt, c.EnqueuedAt) }

func (c commandView) Status() string {
	if c.State == commandadmin.Running && !c.RetryAt.IsZero() {
		return "retrying"
	}
	return cmp.Or(c.Answer, c.State)
}

// Buttons returns the actions that apply. Cancelling a command that has already failed only dismisses it.
func (c commandView) Buttons() (all []button) {
	if c.CanRetry() {
		all = append(all, button{"Retry", link("command-retry", "id", c.ID), "primary"})
	}
	if c.CanCancel() {
		all = append(all, button{c.cancelLabel(), link("command-cancel", "id", c.ID), "danger"})
	}
	return all
}

func (c commandView) cancelLabel() string {
	if c.State == commandadmin.Failed {
		return "Dismiss"
	}
	return "Cancel"
}

// commandQuery returns the filter in the address.
func (r *request) commandQuery() (q commandadmin.Query, err error) {
	text := func(name string) string { return strings.TrimSpace(r.param(name)) }
	q = commandadmin.Query{Tenant: r.tenant(), State: r.param("state"), Type: text("type"), Target: text("target"), Code: text("code")}
	if q.Until, err = browse.ParseTime("Older than", text("until"), time.Now()); err != nil {
		return q, badRequest("%v.", err)
	}
	q.Until = q.Until.Truncate(time.Second)
	return q, nil
}

// commandsLink returns the address of a route with a filter. An age becomes a time, so that the selection cannot grow.
func commandsLink(route string, q commandadmin.Query) string {
	var until string
	if !q.Until.IsZero() {
		until = q.Until.UTC().Format(time.RFC3339)
	}
	return link(route, "state", q.State, "type", q.Type, "tenant", q.Tenant, "target", q.Target, "code", q.Code, "until", until)
}

type commandList struct {
	commandadmin.Query
	TypedUntil string
	States     []string
	Commands   []commandView
	Pager      pager
	// Finished has the newest finished commands that match, if a type or target is asked for in any state.
	Finished []commandView
}

// Tab links to the list of another state. Only failed commands have a code.
func (l commandList) Tab(state string) string {
	l.State = state
	if state != "" && state != commandadmin.Failed {
		l.Code = ""
	}
	return commandsLink("commands", l.Query)
}

// Narrowed reports whether more than the state and the tenant are filtered.
func (l commandList) Narrowed() bool {
	return l.Query != commandadmin.Query{State: l.State, Tenant: l.Tenant}
}

// Buttons returns the actions on all commands that match the filter, if they apply to one on this page. Without a
// filter there are none.
func (l commandList) Buttons() (all []button) {
	if l.Query == (commandadmin.Query{}) || l.ListsFinished() {
		return nil
	}
	if slices.ContainsFunc(l.Commands, commandView.CanRetry) {
		all = append(all, button{"Retry all that match", commandsLink("commands-retry", l.Query), ""})
	}
	if !slices.ContainsFunc(l.Commands, commandView.CanCancel) {
		return all
	}
	label := "Cancel all that match"
	if l.State == commandadmin.Failed {
		label = "Dismiss all that match"
	}
	return append(all, button{label, commandsLink("commands-cancel", l.Query), "danger"})
}

func commandsPage(ctx context.Context, r *request) (page, error) {
	filter, err := r.commandQuery()
	if err != nil {
		return page{}, err
	}
	q := filter
	q.After = r.param("after")
	found, err := r.commands().List(ctx, q)
	if err != nil {
		return page{}, err
	}
	list := commandList{
		Query: filter, TypedUntil: r.param("until"), Commands: r.viewCommands(found.Commands), Pager: r.pager("after", found.Next),
		States: []string{"", commandadmin.Failed, commandadmin.Running, commandadmin.Queued, commandadmin.Finished},
	}
	q.Limit = 10
	finished, err := r.commands().AlsoFinished(ctx, q)
	if finished != nil {
		list.Finished = r.viewCommands(finished.Commands)
	}
	return page{Template: "commands", Title: "Commands", Data: list,
		Subtitle: "Queued commands that have failed, are running, wait in the queue, or have finished."}, err
}

func readCommand(ctx context.Context, r *request) (commandView, []activity, error) {
	id, err := uuid.Parse(r.param("id"))
	if err != nil {
		return commandView{}, nil, badRequest("ID %q is not a UUID. Pick a command from the list.", r.param("id"))
	}
	c, err := r.commands().Get(ctx, id)
	if errors.Is(err, commandadmin.ErrNotFound) {
		err = notFound("There is no command %s. Finished ones are deleted after their retention period.", id)
	}
	if err != nil {
		return commandView{}, nil, err
	}
	history, err := commandActivity(ctx, r, id)
	return r.viewCommand(c), history, err
}

func commandPage(ctx context.Context, r *request) (page, error) {
	c, history, err := readCommand(ctx, r)
	return page{Template: "command", Title: c.Type + " " + c.Target, Badge: c.Status(), Data: struct {
		commandView
		History []activity
	}{c, history}}, err
}

// commandActivity returns the actions on a command, or on all commands for [uuid.Nil].
func commandActivity(ctx context.Context, r *request, id uuid.UUID) (all []activity, err error) {
	actions, err := r.commands().History(ctx, id)
	for _, a := range actions {
		entry := activity{At: a.At, Actor: a.Actor, Action: a.Action, Reason: a.Reason, State: a.State, Result: a.Result}
		switch {
		case id != uuid.Nil:
		case a.Command != uuid.Nil:
			entry.Target = "command " + a.Type
			entry.URL = link("command", "id", a.Command)
		case a.Selection != "":
			entry.Target = "commands with " + a.Selection
			entry.URL = link("commands", "type", a.Type)
		case a.Type != "":
			entry.Target = "command type " + a.Type
			entry.URL = link("command-types")
		}
		all = append(all, entry)
	}
	return all, err
}

func commandAction(verb string) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		c, history, err := readCommand(ctx, r)
		if err != nil {
			return action{}, err
		}
		a := action{
			Button: "Retry", Back: link("command", "id", c.ID), State: fmt.Sprint(c.State == commandadmin.Failed, len(history)),
			Text:  "A worker executes the command again now. If it calls another system, check that the failed attempts did not take effect there.",
			Facts: []fact{{"Command", c.Type + " " + c.Target}, {"State", c.Status()}},
		}
		if c.Tenant != "" {
			a.Facts = append(a.Facts, fact{"Tenant", c.Tenant})
		}
		allowed, apply := c.CanRetry(), r.commands().Retry
		if verb == "cancel" {
			allowed, apply, a.Button, a.Danger = c.CanCancel(), r.commands().Cancel, c.cancelLabel()+" command", true
			a.Text = "The command is not executed again. Effects of earlier attempts are not undone. This cannot be reversed."
		}
		if !allowed {
			return action{}, conflict("You cannot %s this command now. Its page shows its current state and the actions that apply.", verb)
		}
		if a.Title = a.Button + " " + c.Type + "?"; c.Error != "" {
			a.Facts = append(a.Facts, fact{"Error", c.Error})
		}
		a.Run = func(ctx context.Context, reason string) (string, error) {
			result, err := apply(ctx, c.ID, r.user.Name, reason)
			if err != nil {
				return "", err
			}
			waiting, cancel := context.WithTimeout(ctx, workerTimeout)
			defer cancel()
			if result, err = r.commands().Wait(waiting, result); errors.Is(err, commandadmin.ErrRefused) {
				return "", err
			}
			return result.Result, nil // the request is stored even if the wait fails
		}
		return a, nil
	}
}
