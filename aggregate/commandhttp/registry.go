package commandhttp

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// ProblemType describes one kind of problem. Clients recognize a type by its URI, so never rename one.
type ProblemType struct {
	// Name is the last part of the type's URI. It consists of lowercase letters, digits and dashes.
	Name string
	// Status is the HTTP status, from 400 to 599. The default is 422.
	Status int
	// Title is a short summary of the problem. Remedy tells the client how to proceed.
	Title, Remedy string
	// For is the domain error that produces this type, matched with [errors.Is]. If it is nil, the type is selected
	// only by Code or by Problem.Kind.
	For error
	// Code is the error's code in [aggregate.Refuses], if it has one. It appears as the problem's rule, and selects
	// this type for the refusal of a queued command.
	Code string
}

// Problems is the registry of an API's problem types: the application's own and the built-in ones. GET /problems lists
// them. A Problems is immutable and safe for concurrent use.
//
// These types are built in:
//
//	400  syntax                 malformed header, path, body or cursor, or text that contains NUL
//	400  key-missing            no Idempotency-Key
//	401  caller                 not authenticated
//	403  forbidden              not authorized; for a tenant, the rule is tenant-unknown or tenant-suspended
//	404  not-found              no such route, stream, view row or operation
//	405  method                 wrong method; Allow lists the valid ones
//	406  not-acceptable         an operation is available only as JSON or as an event stream
//	409  in-progress            the first request with this key is still running
//	409  exists                 the aggregate already exists
//	409  value-taken            another stream holds a value of a unique key; the response does not name that stream
//	409  closed                 the stream is closed
//	409  beyond-log             the token refers to a position that is not in the log
//	410  deleted                the stream was deleted
//	410  other-history          the token was issued before the store was restored
//	412  precondition           version mismatch; ETag has the current version
//	413  too-large              the body exceeds Config.MaxBody
//	415  media-type             the body is not uncompressed JSON in UTF-8
//	422  rule                   a refusal without its own type, or a failed validation
//	422  key-used               the key belongs to a different request
//	428  precondition-required  the endpoint requires If-Match
//	429  share                  the tenant exceeds its share of the gate's queue
//	500  fault                  internal error, including a command without a handler
//	503  overloaded             rejected by the gate, or too many waiting requests
//	503  busy                   conflicts with concurrent writes
//	503  timeout                the command or query timed out
//	503  unconfirmed            the write may or may not be stored
//	503  unavailable            the database or another dependency is unavailable; or the rule is tenant-moved
//	503  stale                  the read model has not reached the token
//	503  stopped                the read model is not running
//	503  set-aside              a failed event blocks a key of the read model
//	503  watchers               too many event streams
//	503  expired                the command missed its deadline, and will never run under this key
//
// Every 503 except expired has a Retry-After header. 429 is used only when the client can help by sending less.
//
// An error that an aggregate stores under an idempotency key is a refusal, even if it was not declared: the client gets
// 422 and the error's text. Mark temporary errors with [aggregate.Transient]. Outside a decision, a custom handler
// refuses with bus.Refuse, or with an error that is declared with [aggregate.Refuses] or is in the registry. Unknown
// errors become 500.
type Problems struct {
	base  string
	types []ProblemType
	index map[string]int
}

// NewProblems returns a registry of the given types and the built-in ones. A type's URI is base followed by its name.
// base can be a URN prefix, such as "urn:bank:problem:", or the URL of the list, such as
// "https://api.example.com/problems/". The default is "urn:daybook:problem:".
//
// If an error matches several types, the first one wins. A type with a built-in name replaces the built-in title and
// remedy, but cannot change the status.
//
// NewProblems is meant to initialize a package variable. It panics on an invalid or duplicate name, an invalid status
// or a missing title.
//
// A type named value-taken or deleted that has a Title replaces the built-in one, including its status.
func NewProblems(base string, types ...ProblemType) *Problems {
	p := &Problems{base: cmp.Or(base, "urn:daybook:problem:"), index: make(map[string]int)}
	given := make(map[string]bool)
	builtin := builtinTypes()
	for _, t := range types {
		if !isValidTypeName(t.Name) {
			panic(fmt.Sprintf("commandhttp: problem type %q: the name must consist of lowercase letters, digits and dashes", t.Name))
		}
		if given[t.Name] {
			panic(fmt.Sprintf("commandhttp: problem type %q is defined twice", t.Name))
		}
		given[t.Name] = true
		at := slices.IndexFunc(builtin, func(o ProblemType) bool { return o.Name == t.Name })
		if (t.Name == kindTaken || t.Name == kindDeleted) && t.Title != "" { // programs may have defined these before they were built in
			builtin, at = slices.Delete(builtin, at, at+1), -1
		}
		switch {
		case at >= 0 && t.Status != 0 && t.Status != builtin[at].Status:
			panic(fmt.Sprintf("commandhttp: built-in problem type %q has status %d, which cannot be changed to %d: use another name", t.Name, builtin[at].Status, t.Status))
		case at >= 0:
			t.Status = builtin[at].Status
			t.Title, t.Remedy = cmp.Or(t.Title, builtin[at].Title), cmp.Or(t.Remedy, builtin[at].Remedy)
			builtin = slices.Delete(builtin, at, at+1)
		case t.Status == 0:
			t.Status = http.StatusUnprocessableEntity
		}
		if t.Status < 400 || t.Status > 599 {
			panic(fmt.Sprintf("commandhttp: problem type %q: status %d is not an error status: use 400 to 599", t.Name, t.Status))
		}
		if t.Title == "" {
			panic(fmt.Sprintf("commandhttp: problem type %q has no title", t.Name))
		}
		p.types = append(p.types, t)
	}
	p.types = append(p.types, builtin...)
	for i, t := range p.types {
		p.index[t.Name] = i
	}
	return p
}

// Types returns all problem types, starting with the application's own.
func (p *Problems) Types() []ProblemType { return slices.Clone(p.types) }

// URI returns the URI of the type with the given name.
func (p *Problems) URI(name string) string { return p.base + name }

// find returns the first type whose sentinel matches err or whose code equals code. A nil err and an empty code match
// nothing.
func (p *Problems) find(err error, code string) (ProblemType, bool) {
	for _, t := range p.types {
		if t.For != nil && errors.Is(err, t.For) || code != "" && t.Code == code {
			return t, true
		}
	}
	return ProblemType{}, false
}

// complete returns a copy of a problem, with its empty fields filled in from its type. An unknown kind becomes an
// internal error.
func (p *Problems) complete(in *Problem) *Problem {
	out := *in
	kind := cmp.Or(out.Kind, kindRule)
	i, known := p.index[kind]
	if !known {
		out = Problem{Err: fmt.Errorf("commandhttp: problem kind %q is not in the registry: add it to NewProblems (%w)", kind, in)}
		kind, i = kindFault, p.index[kindFault]
	}
	t := p.types[i]
	out.Kind, out.Type, out.Title = kind, cmp.Or(out.Type, p.URI(t.Name)), cmp.Or(out.Title, t.Title)
	out.Remedy = cmp.Or(out.Remedy, t.Remedy)
	out.Status = cmp.Or(out.Status, t.Status)
	return &out
}

type problemTypeJSON struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Remedy string `json:"remedy,omitempty"`
}

func (p *Problems) describe(i int) problemTypeJSON {
	t := p.types[i]
	return problemTypeJSON{Type: p.URI(t.Name), Title: t.Title, Status: t.Status, Remedy: t.Remedy}
}

// serveList serves GET /problems.
func (p *Problems) serveList(w http.ResponseWriter, _ *http.Request) error {
	list := make([]problemTypeJSON, len(p.types))
	for i := range list {
		list[i] = p.describe(i)
	}
	return WriteJSON(w, http.StatusOK, map[string]any{"problems": list})
}

// serveOne serves GET /problems/{name}.
func (p *Problems) serveOne(w http.ResponseWriter, r *http.Request) error {
	i, known := p.index[r.PathValue("name")]
	if !known {
		return &Problem{Kind: kindNotFound, Field: "name", Value: Shorten(r.PathValue("name")), Remedy: "use a name from the list of problem types"}
	}
	return WriteJSON(w, http.StatusOK, p.describe(i))
}

func isValidTypeName(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool { return r != '-' && (r < 'a' || r > 'z') && (r < '0' || r > '9') })
}
