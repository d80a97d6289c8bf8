package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/legacy"

	"github.com/daybook-go/daybook/examples/ledger/api"
)

func init() {
	openapi3filter.RegisterBodyDecoder("text/event-stream", openapi3filter.FileBodyDecoder)
	exchangeChecks = append(exchangeChecks, checkAgainstSpec)
}

// specRouter loads and validates the OpenAPI document, and returns a router for it.
var specRouter = sync.OnceValues(func() (routers.Router, error) {
	d, err := openapi3.NewLoader().LoadFromData(api.Description)
	if err != nil {
		return nil, err
	}
	if err := d.Validate(context.Background()); err != nil {
		return nil, err
	}
	return legacy.NewRouter(d)
})

func TestOpenAPISpecIsValid(t *testing.T) {
	t.Parallel()
	if _, err := specRouter(); err != nil {
		t.Fatal(err)
	}
}

// Every route behind the admission gate must document the responses for bad requests, overload and internal errors.
func TestOpenAPISpecListsCommonErrors(t *testing.T) {
	t.Parallel()
	d, err := openapi3.NewLoader().LoadFromData(api.Description)
	if err != nil {
		t.Fatal(err)
	}
	public := map[string]bool{"/healthz": true, "/readyz": true, "/openapi.yaml": true, "/problems": true}
	for path, item := range d.Paths.Map() {
		for method, operation := range item.Operations() {
			if public[path] {
				continue
			}
			for _, status := range []int{400, 429, 500, 503} {
				if operation.Responses.Status(status) == nil {
					t.Errorf("%s %s: status %d is not documented", method, path, status)
				}
			}
			names := map[string]bool{}
			for _, p := range operation.Parameters {
				names[p.Value.Name] = true
			}
			if !names[api.CallerHeader] || !names[api.PriorityHeader] || names[api.TokenHeader] && operation.Responses.Status(410) == nil {
				t.Errorf("%s %s: got parameters %v, want X-Caller and Priority, and status 410 if there is a token", method, path, names)
			}
		}
	}
}

// checkAgainstSpec validates a request and its response against the OpenAPI document.
func checkAgainstSpec(t *testing.T, r *http.Request, requestBody []byte, response *http.Response, body []byte) {
	router, err := specRouter()
	if err != nil {
		t.Errorf("invalid OpenAPI document: %v", err)
		return
	}
	sent := r.Clone(context.WithoutCancel(r.Context()))
	sent.Body = io.NopCloser(bytes.NewReader(requestBody))
	route, params, err := router.FindRoute(sent)
	if err != nil {
		t.Errorf("%s %s is not in the OpenAPI document: %v", r.Method, r.URL.Path, err)
		return
	}
	in := &openapi3filter.RequestValidationInput{Request: sent, PathParams: params, Route: route}
	if r.Context().Value(invalidRequestKey{}) == nil {
		if err := openapi3filter.ValidateRequest(sent.Context(), in); err != nil {
			t.Errorf("%s %s: request violates the OpenAPI document: %v", r.Method, r.URL.Path, err)
		}
	}
	if strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		body = []byte("events")
	}
	out := &openapi3filter.ResponseValidationInput{
		RequestValidationInput: in, Status: response.StatusCode, Header: response.Header,
		Options: &openapi3filter.Options{IncludeResponseStatus: true},
	}
	out.SetBodyBytes(body)
	if err := openapi3filter.ValidateResponse(sent.Context(), out); err != nil {
		t.Errorf("%s %s: response %d violates the OpenAPI document: %v\n%v\n%s", r.Method, r.URL.Path, response.StatusCode, err, response.Header, body)
	}
}
