package laws

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// tokenClient passes on its tokens in the way of its kind.
type tokenClient struct {
	app      *tokenApp
	kind     string
	tokens   []string
	enqueued func() // called before the client waits for an operation
}

func (c *tokenClient) keep(token string) {
	if c.kind == tokenNewest || c.kind == tokenRouted {
		c.tokens = nil
	}
	c.tokens = append(c.tokens, token)
}

func (c *tokenClient) merged() (all eventstore.Token, _ error) {
	for _, text := range c.tokens {
		token, err := eventstore.ParseToken(text)
		if err == nil {
			all, err = all.Merge(token)
		}
		if err != nil {
			return all, err
		}
	}
	return all, nil
}

// call returns the token of the response. A refusal that the script asks for is no error.
func (c *tokenClient) call(ctx context.Context, call tokenCall, key string) (token string, err error) {
	if c.kind != tokenMerges {
		return c.post(ctx, call, key)
	}
	id := call.Script.Steps[0].Item.id()
	command := map[string]any{"decided": tokenDecided(call.Script), "keyed": tokenKeyed(call.Script), "unkeyed": tokenUnkeyed(call.Script)}[call.Form]
	var reply bus.Reply
	switch {
	case call.Queued:
		reply.Token, err = c.enqueue(ctx, id, command, key)
	case call.InTx:
		err = pgx.BeginFunc(ctx, c.app.pool, func(tx pgx.Tx) (err error) {
			reply, err = c.app.WithTx(tx).Send(ctx, id, command, bus.WithKey(key))
			return err
		})
	default:
		reply, err = c.app.Send(ctx, id, command, bus.WithKey(key))
	}
	if errors.Is(err, bus.ErrDuplicate) || reply.Refused && call.Script.Steps[0].Action == tokenRefuse {
		err = nil
	}
	return reply.Token.String(), err
}

func (c *tokenClient) enqueue(ctx context.Context, id string, command any, key string) (none eventstore.Token, _ error) {
	operation, err := c.app.Enqueue(ctx, id, command, bus.WithKey(key), bus.InScope("client"))
	if err != nil {
		return none, err
	}
	c.enqueued()
	for op, err := range c.app.Queue().Watch(ctx, "client", operation) {
		if err != nil || op.State == bus.OperationDone || op.State == bus.OperationRefused {
			return op.Token, err
		}
	}
	return none, errors.New("the operation has failed")
}

func (c *tokenClient) request(ctx context.Context, method, path string, body []byte, header http.Header, tokens []string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(ctx, method, path, bytes.NewReader(body))
	r.Header = header
	header.Set("Tenant", eventstore.MetadataFrom(ctx).Tenant)
	if c.kind == tokenCommas {
		tokens = []string{strings.Join(tokens, ", ")}
	}
	header[commandhttp.TokenHeader] = tokens
	w := httptest.NewRecorder()
	if c.kind == tokenRouted {
		c.app.router.ServeHTTP(w, r)
	} else {
		c.app.api.ServeHTTP(w, r)
	}
	return w
}

func (c *tokenClient) post(ctx context.Context, call tokenCall, key string) (string, error) {
	body, err := json.Marshal(call.Script)
	if err != nil {
		return "", err
	}
	store, err := c.app.Open(ctx)
	if err != nil {
		return "", err
	}
	far := eventstore.Mark{Partition: 7, Position: eventstore.PositionAt(1 << 40)}
	tokens := append(slices.Clip(c.tokens), map[string]string{
		"malformed": "hello", "foreign": eventstore.MakeToken(uuid.New(), far).String(), "beyond the log": eventstore.MakeToken(store.Epoch(), far).String(),
	}[call.Stray])
	header := http.Header{"Content-Type": {"application/json"}, commandhttp.KeyHeader: {key}}
	if call.Queued {
		header.Set("Prefer", "respond-async")
	}
	if call.InTx {
		header.Set("Transaction", "own") // only the application's router has one
	}
	step := call.Script.Steps[0]
	w := c.request(ctx, http.MethodPost, "/"+call.Form+"/"+step.Item.id(), body, header, tokens)
	if w.Code == http.StatusAccepted {
		c.enqueued()
		w = c.request(ctx, http.MethodGet, w.Header().Get("Location"), nil, http.Header{"Prefer": {"wait=600"}}, w.Header().Values(commandhttp.TokenHeader))
	}
	if w.Code >= 300 && (w.Code != http.StatusUnprocessableEntity || step.Action != tokenRefuse) {
		return "", fmt.Errorf("status %d: %s", w.Code, w.Body)
	}
	return w.Header().Get(commandhttp.TokenHeader), nil
}

// list returns nil if an impatient read was told that the view is behind.
func (c *tokenClient) list(ctx context.Context, view string, impatient bool) (counts map[string]int, _ error) {
	within, header := livetest.Timeout, http.Header{}
	if impatient {
		within, header = 20*time.Millisecond, http.Header{"Prefer": {"wait=0"}}
	}
	if c.kind == tokenMerges {
		token, err := c.merged()
		if err == nil {
			counts, err = c.app.list(ctx, view, projection.AtLeast(token), projection.Within(within))
		}
		if impatient && errors.As(err, new(*projection.StaleError)) {
			return nil, nil
		}
		return counts, err
	}
	w := c.request(ctx, http.MethodGet, "/views/"+view, nil, header, c.tokens)
	if impatient && w.Code == http.StatusServiceUnavailable {
		return nil, nil
	} else if w.Code != http.StatusOK {
		return nil, fmt.Errorf("status %d: %s", w.Code, w.Body)
	}
	err := json.Unmarshal(w.Body.Bytes(), &counts)
	return counts, err
}
