package routers

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

func humaService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region routes
	config := huma.DefaultConfig("Orders", "1.0.0")
	config.OnAddOperation = append(config.OnAddOperation, describeProtocol)
	mux := http.NewServeMux()
	service := humago.New(mux, config)

	type byID struct {
		ID string `path:"id"`
	}
	huma.Post(service, "/orders", func(ctx context.Context, in *struct{ Body Place }) (*struct{ Body Receipt }, error) {
		reply, err := app.Send(ctx, "", in.Body)
		if err != nil {
			return nil, humaError{api.Problem(ctx, err)}
		}
		return &struct{ Body Receipt }{reply.Result.(Receipt)}, nil
	})
	huma.Get(service, "/orders/{id}", func(ctx context.Context, in *byID) (*struct{ Body Order }, error) {
		order, err := Orders.Get(ctx, app.Pool(), in.ID)
		if err != nil {
			return nil, humaError{api.Problem(ctx, err)}
		}
		return &struct{ Body Order }{order}, nil
	})
	// endregion
	huma.Post(service, "/orders/{id}/payment", func(ctx context.Context, in *byID) (*struct{}, error) {
		if _, err := app.Send(ctx, in.ID, Pay{}); err != nil {
			return nil, humaError{api.Problem(ctx, err)}
		}
		return nil, nil
	})

	// region routes
	router := http.NewServeMux()
	router.Handle("/", api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(mux))
	router.Handle("GET /openapi.json", mux) // needs no caller
	// endregion
	return router
}

// region error

type humaError struct{ *commandhttp.Problem }

func (e humaError) GetStatus() int          { return e.Status }
func (e humaError) GetHeaders() http.Header { return e.Header }
func (humaError) ContentType(string) string { return "application/problem+json" }

// endregion

// region describe

func describeProtocol(doc *huma.OpenAPI, op *huma.Operation) {
	text := &huma.Schema{Type: huma.TypeString}
	op.Parameters = append(op.Parameters,
		&huma.Param{In: "header", Name: commandhttp.TokenHeader, Schema: text},
		&huma.Param{In: "header", Name: "Prefer", Schema: text})
	if op.Method != http.MethodGet {
		op.Parameters = append(op.Parameters, &huma.Param{In: "header", Name: commandhttp.KeyHeader, Schema: text, Required: true})
	}
	for _, response := range op.Responses {
		if response.Headers == nil {
			response.Headers = map[string]*huma.Header{}
		}
		for _, name := range []string{commandhttp.TokenHeader, commandhttp.ReplayedHeader, commandhttp.LagHeader, "Retry-After"} {
			response.Headers[name] = &huma.Header{Schema: text}
		}
	}
	problem := doc.Components.Schemas.Map()["ErrorModel"]
	problem.AdditionalProperties = true
	for _, name := range []string{"field", "value", "rule", "remedy"} {
		problem.Properties[name] = text
	}
}

// endregion
