package routers

import (
	"cmp"
	"context"
	"maps"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/integration/routers/testdata/orderpb"
)

// region server

type orderServer struct {
	app *daybook.App
	api *commandhttp.API
}

func (s orderServer) PlaceOrder(ctx context.Context, in *orderpb.PlaceOrderRequest) (*orderpb.PlaceOrderResponse, error) {
	reply, err := s.app.Send(ctx, "", Place{Cents: in.Cents})
	if err != nil {
		return nil, connectError(ctx, s.api.Problem(ctx, err))
	}
	return &orderpb.PlaceOrderResponse{Id: reply.Result.(Receipt).ID}, nil
}

func (s orderServer) GetOrder(ctx context.Context, in *orderpb.GetOrderRequest) (*orderpb.GetOrderResponse, error) {
	order, err := Orders.Get(ctx, s.app.Pool(), in.Id)
	if err != nil {
		return nil, connectError(ctx, s.api.Problem(ctx, err))
	}
	return &orderpb.GetOrderResponse{Cents: order.Cents, Paid: order.Paid}, nil
}

// endregion

func (s orderServer) PayOrder(ctx context.Context, in *orderpb.PayOrderRequest) (*orderpb.PayOrderResponse, error) {
	if _, err := s.app.Send(ctx, in.Id, Pay{}); err != nil {
		return nil, connectError(ctx, s.api.Problem(ctx, err))
	}
	return &orderpb.PayOrderResponse{}, nil
}

func connectService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region routes
	errorWriter := connecthttp.NewErrorWriter()
	middleware := api.Middleware(commandhttp.Routes{
		SQLReads: commandhttp.NoSQL,
		WriteProblem: func(w http.ResponseWriter, r *http.Request, p *commandhttp.Problem) {
			maps.Copy(w.Header(), p.Header)
			_ = errorWriter.Write(w, r, connectError(r.Context(), p))
		},
	})
	server := connect.NewServer()
	orderpb.RegisterOrderServiceHandler(server, orderServer{app, api})
	procedures := http.NewServeMux()
	connecthttp.Mount(procedures, server, connecthttp.WithReadMaxBytes(1<<20))
	router := middleware(procedures)
	// endregion
	return router
}

// region error

var codes = map[int]connect.Code{
	400: connect.CodeInvalidArgument, 401: connect.CodeUnauthenticated, 403: connect.CodePermissionDenied,
	404: connect.CodeNotFound, 429: connect.CodeResourceExhausted, 500: connect.CodeInternal, 503: connect.CodeUnavailable,
}

func connectError(ctx context.Context, p *commandhttp.Problem) error {
	code := cmp.Or(codes[p.Status], connect.CodeFailedPrecondition)
	failure := connect.NewError(code, cmp.Or(p.Detail, p.Title))
	if call, ok := connect.CallInfoForServerContext(ctx); ok && p.Header.Get("Retry-After") != "" {
		call.ResponseHeader().Set("Retry-After", p.Header.Get("Retry-After"))
	}
	info := &errdetails.ErrorInfo{Reason: p.Kind, Metadata: map[string]string{"rule": p.Rule}}
	if detail, err := connectproto.NewErrorDetail(info); err == nil {
		failure = failure.WithDetail(detail)
	}
	return failure
}

// endregion
