package console

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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

func (r *request) viewCommand(ctx context.Context, c commandadmin.Command) commandView {
	r.hideErrors(ctx, &c.Error)
	return commandView{c}
}

func (c commandView) Status() string {
	if c.State == commandadmin.Running && !c.RetryAt.IsZero() {
		return "retrying"
	}
	return c.State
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

func commandsPage(ctx context.Context, r *request) (page, error) {
	q := commandadmin.Query{Tenant: r.tenant(), State: r.param("state"), Type: strings.TrimSpace(r.param("type")), After: r.param("after")}
	found, err := r.commands().List(ctx, q)
	var rows []commandView
	for _, c := range found.Commands {
		rows = append(rows, r.viewCommand(ctx, c))
	}
	return page{Template: "commands", Title: "Commands", Subtitle: "Asynchronous commands that have failed, are running, or wait in the queue.", Data: struct {
		commandadmin.Query
		States   []string
		Commands []commandView
		Pager    pager
	}{q, []string{"", commandadmin.Failed, commandadmin.Running, commandadmin.Queued}, rows, r.pager("after", found.Next)}}, err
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
	return r.viewCommand(ctx, c), history, err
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
		if id == uuid.Nil && a.Command != uuid.Nil {
			entry.Target, entry.URL = "command "+a.Type, link("command", "id", a.Command)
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
