package laws

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// perform is the [retryPerformer] of this process.
func (w *retryWorld) perform(ctx context.Context, account string, r retryRequest, n int) (*retryAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, livetest.Timeout)
	defer cancel()
	attempt := r.Attempts[n]
	w.armed.Store(&attempt.Interrupt)
	defer w.armed.Store(nil)
	answer, err := w.releases[attempt.New].attempt(ctx, account, r, n)
	if err == nil {
		err = w.pass(retryAnswered)
	}
	if errors.Is(err, errRetryInterrupted) {
		return nil, nil
	}
	return &answer, err
}

func (a *retryApp) attempt(ctx context.Context, account string, r retryRequest, n int) (retryAnswer, error) {
	command, err := a.decode[r.Form](r.body())
	if err != nil {
		return retryAnswer{}, err
	}
	switch r.Route {
	case retrySend:
		return retryAnswerOf(a.Send(ctx, account, command, bus.WithKey(r.Key)))
	case retryTx:
		reply, err := a.sell(ctx, account, r.Key, command, bus.WithKey(r.Key))
		if duplicate, ok := errors.AsType[*bus.DuplicateError](err); ok {
			return retryAnswerOf(duplicate.Reply, nil)
		}
		return retryAnswerOf(reply, err)
	case retryQueue:
		return a.enqueue(ctx, account, r.Key, command)
	case retryInbox:
		return a.receive(ctx, account, r, n, command)
	case retryEndpoint:
		return a.post(ctx, a.api, account, r)
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		var reply bus.Reply
		var err error
		if r.sellsTicket() {
			reply, err = a.sell(request.Context(), account, r.Key, command)
		} else {
			reply, err = a.Send(request.Context(), account, command)
		}
		if err == nil {
			err = commandhttp.WriteJSON(w, http.StatusOK, reply.Result)
		}
		if err != nil {
			a.api.WriteError(w, request, err)
		}
	})
	return a.post(ctx, a.api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(handler), account, r)
}

func retryAnswerOf(reply bus.Reply, err error) (retryAnswer, error) {
	if errors.Is(err, errRetryEarly) {
		return retryAnswer{Refused: true}, nil
	}
	receipt, _ := reply.Result.(retryReceipt)
	return retryAnswer{retryReceipt: receipt}, err
}

// sell stores a ticket and pays for it in one transaction.
func (a *retryApp) sell(ctx context.Context, account, ref string, command any, opts ...bus.SendOption) (reply bus.Reply, err error) {
	err = pgx.BeginFunc(ctx, a.world.pool, func(tx pgx.Tx) (err error) {
		if _, err := tx.Exec(ctx, "INSERT INTO tickets VALUES ($1)", ref); err != nil {
			return err
		}
		reply, err = a.WithTx(tx).Send(ctx, account, command, opts...)
		if a.world.planted == retryCommitsDuplicate && errors.Is(err, bus.ErrDuplicate) {
			return nil
		}
		return err
	})
	return reply, err
}

func (a *retryApp) enqueue(ctx context.Context, account, key string, command any) (answer retryAnswer, _ error) {
	id, err := a.Enqueue(ctx, account, command, bus.WithKey(key), bus.InScope("client"))
	if err != nil {
		return answer, err
	}
	for operation, err := range a.Queue().Watch(ctx, "client", id) {
		switch {
		case err != nil:
			return answer, err
		case operation.State == bus.OperationRefused && operation.Code == "too_early":
			return retryAnswer{Refused: true}, nil
		case operation.State == bus.OperationDone:
			codec := eventstore.Msgpack
			if strings.Contains(operation.ContentType, "json") {
				codec = eventstore.JSON
			}
			err := codec.Unmarshal(operation.Result, &answer.retryReceipt)
			return answer, err
		}
	}
	return answer, errors.New("the operation has failed")
}

func (a *retryApp) post(ctx context.Context, handler http.Handler, account string, r retryRequest) (answer retryAnswer, _ error) {
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/"+r.Form+"/"+account, bytes.NewReader(r.body()))
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set(commandhttp.KeyHeader, r.Key)
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, request)
	switch interrupted := a.world.armed.Load() == nil; {
	case response.Code == http.StatusOK:
		err := json.Unmarshal(response.Body.Bytes(), &answer.retryReceipt)
		return answer, err
	case response.Code == http.StatusUnprocessableEntity && strings.Contains(response.Body.String(), "too_early"):
		return retryAnswer{Refused: true}, nil
	case response.Code >= http.StatusInternalServerError && interrupted:
		return answer, errRetryInterrupted
	}
	return answer, fmt.Errorf("the response is %d: %s", response.Code, response.Body)
}

// receive lets the inbox's handler send the command, without a key. The handler then fails, unless the attempt is the last.
func (a *retryApp) receive(ctx context.Context, account string, r retryRequest, n int, command any) (retryAnswer, error) {
	if n == 0 {
		err := pgx.BeginFunc(ctx, a.world.pool, func(tx pgx.Tx) error {
			return a.WithTx(tx).Publish(ctx, outbox.Message{Topic: "payments", Key: r.Key, Type: "payment.due", ContentType: "application/json", Data: r.body()})
		})
		if err != nil {
			return retryAnswer{}, err
		}
	}
	var answer retryAnswer
	sent := make(chan error, 1)
	a.world.jobs <- retryJob{r.body(), func(handlerCtx context.Context) (err error) {
		if a.world.planted == retryOtherContext {
			handlerCtx = ctx
		}
		answer, err = retryAnswerOf(a.Send(handlerCtx, account, command))
		sent <- err
		if n < len(r.Attempts)-1 {
			return errRetryInterrupted
		}
		return err
	}}
	select {
	case err := <-sent:
		return answer, err
	case <-ctx.Done():
		return retryAnswer{}, ctx.Err()
	}
}

// retryBroker keeps its messages in a table, so that they outlive a process. A subscription starts at the first.
type retryBroker struct{ pool *pgxpool.Pool }

func (b retryBroker) Publish(_ string, messages ...*message.Message) error {
	batch := &pgx.Batch{}
	batch.Queue("LOCK TABLE messages IN EXCLUSIVE MODE") // so that the numbers commit in order
	for _, m := range messages {
		batch.Queue("INSERT INTO messages (id, metadata, payload) VALUES ($1, $2, $3)", m.UUID, map[string]string(m.Metadata), []byte(m.Payload))
	}
	return pgx.BeginFunc(context.Background(), b.pool, func(tx pgx.Tx) error { return tx.SendBatch(context.Background(), batch).Close() })
}

func (b retryBroker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	messages := make(chan *message.Message)
	go func() {
		defer close(messages)
		for last := 0; ctx.Err() == nil; {
			m := message.NewMessage("", nil)
			const next = "SELECT n, id, metadata, payload FROM messages WHERE n > $1 ORDER BY n LIMIT 1"
			out, poll := messages, (<-chan time.Time)(nil)
			if b.pool.QueryRow(ctx, next, last).Scan(&last, &m.UUID, (*map[string]string)(&m.Metadata), (*[]byte)(&m.Payload)) != nil {
				out, poll = nil, time.After(20*time.Millisecond)
			}
			select {
			case out <- m:
			case <-poll:
			case <-ctx.Done():
			}
		}
	}()
	return messages, nil
}

func (retryBroker) Close() error { return nil }
