package routers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/integration/routers/testdata/orderpb"
)

// client calls an order service in its own protocol. It is safe for concurrent use.
type client interface {
	place(t *testing.T, h headers, cents int32) answer
	pay(t *testing.T, h headers, id string) answer
	get(t *testing.T, h headers, id string) answer
}

// headers are those of a request. An empty one is not sent.
type headers struct{ user, key, token, prefer string }

func (h headers) withKey(key string) headers     { h.key = key; return h }
func (h headers) withToken(token string) headers { h.token = token; return h }

func (h headers) writeTo(header interface{ Set(name, value string) }) {
	if h.user != "" {
		header.Set("Authorization", "Bearer "+h.user)
	}
	for name, value := range map[string]string{commandhttp.KeyHeader: h.key, commandhttp.TokenHeader: h.token, "Prefer": h.prefer} {
		if value != "" {
			header.Set(name, value)
		}
	}
}

// answer is a response in any of the protocols.
type answer struct {
	// status is the HTTP status, and 200 for every success. For a Connect error, it is the status that its code stands for.
	status           int
	kind, rule, text string
	id               string
	order            Order
	header           http.Header
}

func (a answer) token() string  { return a.header.Get(commandhttp.TokenHeader) }
func (a answer) replayed() bool { return a.header.Get(commandhttp.ReplayedHeader) == "true" }

// restClient calls the services that speak plain JSON.
type restClient struct {
	url string
	// inspect, if set, sees every response.
	inspect func(t *testing.T, response *http.Response, body []byte)
}

func newRESTClient(_ *testing.T, url string) client { return restClient{url: url} }

func (c restClient) place(t *testing.T, h headers, cents int32) answer {
	return c.call(t, h, http.MethodPost, "/orders", fmt.Sprintf(`{"cents": %d}`, cents))
}

func (c restClient) pay(t *testing.T, h headers, id string) answer {
	return c.call(t, h, http.MethodPost, "/orders/"+id+"/payment", "")
}

func (c restClient) get(t *testing.T, h headers, id string) answer {
	return c.call(t, h, http.MethodGet, "/orders/"+id, "")
}

func (c restClient) call(t *testing.T, h headers, method, path, body string) answer {
	response, data, err := c.exchange(t.Context(), h, method, path, body)
	if err != nil {
		t.Errorf("%s %s: %v", method, path, err)
		return answer{}
	}
	if c.inspect != nil {
		c.inspect(t, response, data)
	}
	var members struct {
		Type, Rule, Detail, ID string
		Order
	}
	if err := json.Unmarshal(data, &members); err != nil && len(data) > 0 {
		t.Errorf("%s %s: %v in %q", method, path, err, data)
	}
	status := response.StatusCode
	if status < http.StatusMultipleChoices {
		status = http.StatusOK
	} else if got := response.Header.Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("%s %s: the status %d has the content type %q", method, path, status, got)
	}
	return answer{
		status: status, kind: strings.TrimPrefix(members.Type, "urn:daybook:problem:"), rule: members.Rule, text: members.Detail,
		id: members.ID, order: members.Order, header: response.Header,
	}
}

func (c restClient) exchange(ctx context.Context, h headers, method, path, body string) (*http.Response, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	h.writeTo(request.Header)
	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	return response, data, err
}

// connectClient calls the Connect service through its generated client.
type connectClient struct{ orders orderpb.OrderServiceClient }

func newConnectClient(_ *testing.T, url string) client {
	return connectClient{orderpb.NewOrderServiceClient(connect.NewClient(connecthttp.NewTransport(http.DefaultClient, url)))}
}

func newGRPCClient(t *testing.T, url string) client {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	grpc := connecthttp.NewTransport(&http.Client{Transport: transport}, url, connecthttp.WithGRPC())
	return connectClient{orderpb.NewOrderServiceClient(connect.NewClient(grpc))}
}

func (c connectClient) place(t *testing.T, h headers, cents int32) answer {
	return callConnect(t, h, func(ctx context.Context) (answer, error) {
		out, err := c.orders.PlaceOrder(ctx, &orderpb.PlaceOrderRequest{Cents: cents})
		return answer{id: out.GetId()}, err
	})
}

func (c connectClient) pay(t *testing.T, h headers, id string) answer {
	return callConnect(t, h, func(ctx context.Context) (answer, error) {
		_, err := c.orders.PayOrder(ctx, &orderpb.PayOrderRequest{Id: id})
		return answer{}, err
	})
}

func (c connectClient) get(t *testing.T, h headers, id string) answer {
	return callConnect(t, h, func(ctx context.Context) (answer, error) {
		out, err := c.orders.GetOrder(ctx, &orderpb.GetOrderRequest{Id: id})
		return answer{order: Order{Cents: out.GetCents(), Paid: out.GetPaid()}}, err
	})
}

var statusOfCode = map[connect.Code]int{
	connect.CodeInvalidArgument: 400, connect.CodeUnauthenticated: 401, connect.CodePermissionDenied: 403,
	connect.CodeNotFound: 404, connect.CodeFailedPrecondition: 422, connect.CodeUnavailable: 503,
}

func callConnect(t *testing.T, h headers, call func(context.Context) (answer, error)) answer {
	ctx, info := connect.NewClientContext(t.Context())
	h.writeTo(info.RequestHeader())
	a, err := call(ctx)
	a.status, a.header = http.StatusOK, http.Header{}
	maps.Insert(a.header, info.ResponseHeader().All())
	if err == nil {
		return a
	}
	failure, ok := errors.AsType[*connect.Error](err)
	if !ok || !failure.IsRemote() {
		t.Errorf("the error is not in the client's protocol: %v", err)
		return answer{}
	}
	a.status, a.text = statusOfCode[failure.Code()], failure.Message()
	for _, detail := range failure.Details() {
		value, err := connectproto.UnmarshalErrorDetail(detail)
		if err != nil {
			t.Error(err)
		}
		if info, ok := value.(*errdetails.ErrorInfo); ok {
			a.kind, a.rule = info.Reason, info.Metadata["rule"]
		}
	}
	return a
}
