package api

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// waitParameter limits the wait for a token, on every route.
const waitParameter = "wait"

// parameters returns the request's query parameters. It refuses those that are malformed, unknown or repeated, because
// ignoring one would answer another question than the client has asked.
func parameters(r *http.Request, known ...string) (url.Values, error) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, &eventstore.InvalidError{Field: "query", Value: r.URL.RawQuery, Reason: "is malformed", Remedy: "percent-encode each value"}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch {
		case name != waitParameter && !slices.Contains(known, name):
			return nil, &eventstore.InvalidError{
				Field: "query", Value: name, Reason: "is not a parameter of this route", Remedy: "use " + strings.Join(known, ", "),
			}
		case len(values[name]) > 1:
			return nil, &eventstore.InvalidError{Field: name, Value: values[name][1], Reason: "is a second one", Remedy: "send the parameter once"}
		}
	}
	return values, nil
}
