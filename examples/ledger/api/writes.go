package api

import (
	"net/http"
	"net/url"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/examples/ledger/commands"
)

// registerCommands registers the POST and PUT routes. Commands on one account require a precondition. Posting and
// reversing span several streams, so they take none.
func (a *API) registerCommands() {
	commandhttp.Command(a.API, "POST /entries", commandhttp.Endpoint[commands.PostEntry]{
		Status: http.StatusCreated, Fill: func(_ *http.Request, c *commands.PostEntry) error { return validate(c) },
		Location: entryLocation[commands.PostEntry],
	})
	commandhttp.Command(a.API, "POST /entries/{key}/reversal", commandhttp.Endpoint[commands.ReverseEntry]{
		Status: http.StatusCreated, Fill: fillReversal, Location: entryLocation[commands.ReverseEntry],
	})
	commandhttp.Command(a.API, "POST /accounts", commandhttp.Endpoint[commands.OpenAccount]{
		Status: http.StatusCreated, IfMatch: commandhttp.Required,
		Fill: func(_ *http.Request, c *commands.OpenAccount) error { return validate(c) },
		Location: func(_ *http.Request, c commands.OpenAccount, _ bus.Reply) string {
			return "/accounts/" + url.PathEscape(c.Name)
		},
	})
	commandhttp.Command(a.API, "PUT /accounts/{name}", commandhttp.Endpoint[commands.ChangeTerms]{
		IfMatch: commandhttp.Required,
		Fill: func(r *http.Request, c *commands.ChangeTerms) error {
			if err := setFromPath("name", r.PathValue("name"), &c.Name); err != nil {
				return err
			}
			return validate(c)
		},
	})
}

// validate rejects a command that is invalid in any state of the ledger, before anything is stored for it.
func validate(c interface{ Validate() error }) error {
	err := c.Validate()
	if p := ruleProblem(err); p != nil {
		return p
	}
	return err
}

func fillReversal(r *http.Request, c *commands.ReverseEntry) error {
	if err := setFromPath("key", r.PathValue("key"), &c.Key); err != nil {
		return err
	}
	if !commands.IsEntryKey(c.Key) {
		return noEntryProblem(c.Key)
	}
	return validate(c)
}

// setFromPath sets a command's field to a path parameter. It fails if the body gave the field a different value.
func setFromPath(name, value string, field *string) error {
	if *field != "" && *field != value {
		return &commandhttp.Problem{
			Kind: "syntax", Field: name, Value: commandhttp.Shorten(*field), Detail: "it differs from the value in the path", Remedy: "omit it from the body",
		}
	}
	*field = value
	return nil
}

func noEntryProblem(key string) error {
	return &commandhttp.Problem{Kind: "no-entry", Field: "key", Value: commandhttp.Shorten(key), Rule: "entry-exists"}
}

// entryLocation returns the URL path of the new entry.
func entryLocation[C any](_ *http.Request, _ C, reply bus.Reply) string {
	if receipt, ok := reply.Result.(commands.Receipt); ok {
		return "/entries/" + receipt.Key
	}
	return ""
}
