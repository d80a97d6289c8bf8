package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

const (
	maxFormBytes   = 256 << 10
	maxReasonRunes = 500 // every operator API takes the 2,000 bytes that these can have
	maxSubmissions = 1024
	// workerTimeout limits the wait for a worker to accept an action. A later refusal appears in the history.
	workerTimeout = 4 * time.Second
)

// actionFunc describes an action without running it. It is called for the confirmation page and again on submission.
type actionFunc func(context.Context, *request) (action, error)

// action is a change that an operator confirms.
type action struct {
	Title, Text string
	Facts       []fact
	Warning     string  // shown above the inputs
	Inputs      []input // the fields above the reason
	Hidden      []fact  // the fields that the form sends back unchanged
	Button      string
	Danger      bool
	// Back is the page that shows the result.
	Back string
	// State summarizes the situation that the operator saw. A submission is refused if it has changed. This also stops
	// a duplicate submission that reaches another process.
	State string
	// Run makes the change and records the user and the reason.
	Run func(ctx context.Context, reason string) (message string, err error)
}

type fact struct{ Name, Value string }

// input is a field of an action's form: a choice if it has Options, and otherwise text.
type input struct {
	Name, Label, Hint string
	Options           []option // the first is the default
	Multiline         bool
}

type option struct{ Value, Label string }

// input returns the submitted value of a field.
func (r *request) input(in input) string { return strings.TrimSpace(r.http.PostForm.Get(in.Name)) }

// invalid returns an error that marks the field. The text continues a sentence that starts with the label.
func (in input) invalid(format string, args ...any) error {
	return &failure{status: http.StatusBadRequest, Text: in.Label + " " + fmt.Sprintf(format, args...), field: in.Name}
}

func (in input) check(value string) error {
	if len(in.Options) > 0 && !slices.ContainsFunc(in.Options, func(o option) bool { return o.Value == value }) {
		return in.invalid("is %.100q. Choose one of the options.", value)
	}
	if !safetext.Valid(value) {
		return in.invalid("is not text. Use UTF-8 without NUL bytes.")
	}
	return nil
}

// confirmation is the form of an action.
type confirmation struct {
	Action                       action
	Nonce, State, Reason, Notice string
	Typed                        url.Values
	Invalid                      string // the name of the field that Notice is about
}

func (a action) fingerprint() string { return fmt.Sprintf("%x", sha256.Sum256([]byte(a.State))) }

// form returns the confirmation page, with the submitted values and the cause of their rejection, if any.
func (a action) form(r *request, f failure) page {
	data := confirmation{Action: a, Nonce: rand.Text(), State: a.fingerprint(), Reason: r.reason(), Notice: f.Text, Typed: r.http.PostForm, Invalid: f.field}
	return page{Template: "confirm", Title: a.Title, Data: data, Static: true, status: f.status}
}

func (r *request) reason() string {
	return safetext.Printable(strings.Join(strings.Fields(r.http.PostForm.Get("reason")), " "))
}

func (describe actionFunc) confirm(ctx context.Context, r *request) (page, error) {
	a, err := describe(ctx, r)
	return a.form(r, failure{}), err
}

func (describe actionFunc) execute(ctx context.Context, r *request) (page, error) {
	a, err := describe(ctx, r)
	if err != nil {
		return page{}, err
	}
	var message string
	if err = a.check(r); err == nil {
		message, err = a.Run(ctx, r.reason())
	}
	if err == nil {
		return page{Redirect: a.Back, flash: message}, nil
	}
	if f := classify(err); f.status == http.StatusServiceUnavailable {
		return a.form(r, failure{status: f.status, Text: fmt.Sprintf("%s. %s Check whether the action took effect before you repeat it. (%v)", f.Title, f.Text, err)}), nil
	}
	if f, ok := errors.AsType[*failure](err); ok {
		return a.form(r, *f), nil
	}
	return a.form(r, failure{status: http.StatusConflict, Text: err.Error()}), nil
}

// check validates the submitted form.
func (a action) check(r *request) error {
	for _, in := range a.Inputs {
		if err := in.check(r.input(in)); err != nil {
			return err
		}
	}
	switch reason := r.reason(); {
	case reason == "":
		return badRequest("Enter a reason.")
	case utf8.RuneCountInString(reason) > maxReasonRunes:
		return badRequest("The reason has %d characters. Shorten it to %d.", utf8.RuneCountInString(reason), maxReasonRunes)
	case r.http.PostForm.Get("state") != a.fingerprint():
		return conflict("The state has changed since you opened this form. Check the details and confirm again.")
	}
	return nil
}

// submit handles the POST of a confirmation form.
func (c *Console) submit(w http.ResponseWriter, r *request, describe actionFunc) (page, error) {
	if c.origins.Check(r.http) != nil {
		return page{}, forbidden("The form came from another origin. Behind a proxy, use HTTPS, forward the Host header or set Config.TrustedOrigins.")
	}
	r.http.Body = http.MaxBytesReader(w, r.http.Body, maxFormBytes)
	if r.http.ParseForm() != nil {
		return page{}, badRequest("The form is malformed or has more than %s bytes. Go back and shorten it, or use the CLI.", number(maxFormBytes))
	}
	nonce := r.http.PostForm.Get("nonce")
	if nonce == "" {
		return page{}, badRequest("The action was not confirmed. Submit it from its confirmation page.")
	}
	key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", r.user.Name, r.addressWith(), nonce))
	result := sync.OnceValues(func() (page, error) {
		// A second click aborts the first request, which must still finish.
		p, err := c.run(context.WithoutCancel(r.http.Context()), r, describe.execute)
		if p.Redirect == "" {
			c.submissions.Remove(key)
		}
		return p, err
	})
	if first, found, _ := c.submissions.PeekOrAdd(key, result); found { // the same form is running, or has succeeded
		result = first
	}
	return result()
}
