package aggregate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// The content types of the results that a transaction stores with its key. That of [Work.SetResult] is empty.
const (
	wholeResult  = "application/msgpack"
	erasedResult = "application/msgpack; personal=erased"
	// nowParameter may follow either, with the time in the command's fields as microseconds since 1970.
	nowParameter = "; now="
)

// NewTransaction returns the executor of a command over several aggregates, and adds its declarations to set. result is
// nil if the command has none.
func (internals) NewTransaction(store Store, result reflect.Type, set *refusals.Set, opts []HandleOption) (stage.Transaction[*Work], error) {
	own, err := ability.Own(store)
	if err != nil {
		return nil, err
	}
	t := &transaction{store: own}
	for _, opt := range opts {
		if opt == nil {
			return nil, errors.New("an option is nil: remove it")
		}
		opt.applyHandle(&t.config)
	}
	if c := t.config; c.returns != nil || c.creates || c.expectedVersion != nil || c.key != nil {
		return nil, errors.New("a transaction takes none of the options Returns, NewID, IfVersion and WithIdempotencyKey: " +
			"return its result, use Member.Create, and let the sender give the version and the key")
	}
	if result != nil {
		if err := errors.Join(checkResultType(result), personal.CheckTags(result)); err != nil {
			return nil, err
		}
		t.result = &returnsOption{result: result}
	}
	for _, r := range t.config.refusals {
		set.Add(refusals.Declaration{Code: r.code, Err: r.err})
	}
	return t.execute, nil
}

type transaction struct {
	store  ability.Store
	config handleConfig
	result *returnsOption // nil without a result
}

func (t *transaction) execute(ctx context.Context, now time.Time, decide func(context.Context, *Work, time.Time) (any, error)) (stage.Transacted, error) {
	var refusal error
	c := command{store: t.store, config: t.config, registered: true}
	c.run = func(w *Work) error {
		result, err := decide(stage.Deciding(w.ctx), w, now)
		if errors.As(err, new(interface{ SQLState() string })) && !slices.ContainsFunc(t.config.refusals, func(r Refusal) bool { return errors.Is(err, r.err) }) {
			err = w.fail(&storeError{w.operation, err}) // a failed query is no answer to the command
		}
		if refusal = w.refusal(err); refusal != nil || w.failed != nil {
			return refusal
		}
		return t.setResult(w, result, now)
	}
	receipt, err := c.transact(ctx)
	done := stage.Transacted{Token: receipt.Token, Attempts: receipt.Attempts, Repeated: receipt.Repeated}
	if err != nil {
		done.Refused = refusal != nil && errors.Is(err, refusal) && isRefusal(err)
		return done, err
	}
	if streams := named(keydetail.HandlerFrom(ctx).Target, maps.Keys(receipt.Versions)); len(streams) == 1 {
		done.Stream, done.Version = streams[0], receipt.Versions[streams[0]]
	}
	switch {
	case t.result == nil, c.outcome.Kind != eventstore.OutcomeDone: // a replay knows no outcome
	case !receipt.Repeated:
		done.Result = c.work.value
	default:
		contentType, micros, _ := strings.Cut(c.outcome.ContentType, nowParameter)
		now = c.outcome.At.UTC() // for the outcome of a handler that this command has replaced
		if n, err := strconv.ParseInt(micros, 10, 64); err == nil {
			now = time.UnixMicro(n).UTC()
		}
		if done.Result, err = t.firstResult(ctx, &c, receipt, contentType); err != nil {
			err = wrapStoreError(c.operation, fmt.Errorf("the command has taken effect, but its result cannot be read: %w", err))
		}
	}
	return done, err
}

// setResult gives the caller a copy of the value that result points to. An outcome is not encrypted, so it gets no personal
// values.
func (t *transaction) setResult(w *Work, result any, now time.Time) (err error) {
	if t.result == nil {
		return nil
	}
	w.resultType = wholeResult
	if w.result, err = eventstore.Msgpack.Marshal(result); err == nil {
		w.value, err = t.result.decode(w.result)
	}
	if err == nil && personal.Has(t.result.result) {
		w.resultType = erasedResult
		w.result, err = eventstore.Msgpack.Marshal(personal.Erase(w.value))
	}
	if err != nil {
		return w.fail(&storeError{w.operation, fmt.Errorf("the result: %w", err)})
	}
	if !now.IsZero() {
		w.resultType += nowParameter + strconv.FormatInt(now.UnixMicro(), 10)
	}
	if len(w.result) > maxStoredResult {
		w.result = nil
	}
	return nil
}

// firstResult returns the result for a duplicate. Unless its outcome has that whole, it is computed again.
func (t *transaction) firstResult(ctx context.Context, c *command, first Receipt, contentType string) (any, error) {
	stored, storedErr := t.result.decode(first.Result)
	known := storedErr == nil && len(first.Result) > 0 && encodesAs(stored, first.Result)
	if known && contentType == wholeResult {
		return stored, nil
	}
	value, err := t.computeAgain(ctx, c, first)
	switch {
	case err != nil:
		return nil, err
	case known && contentType == erasedResult && !encodesAs(personal.Erase(value), first.Result):
		return nil, errDecidesOtherwise
	}
	return value, nil
}

var errDecidesOtherwise = errors.New("its function now decides otherwise on the same states")

// computeAgain runs the function on the states that the first call saw, and returns its result.
func (t *transaction) computeAgain(ctx context.Context, c *command, first Receipt) (any, error) {
	w := c.workBefore(ctx, first)
	refusal := c.decideAgain(w)
	if w.failed != nil {
		return nil, w.failed
	}
	_, streams, _ := w.writes()
	decided := map[eventstore.StreamID]int{}
	for _, s := range streams {
		decided[s.Stream] = s.Events
	}
	if refusal != nil || w.value == nil || !maps.Equal(decided, first.events) {
		return nil, errDecidesOtherwise
	}
	return w.value, nil
}

// encodesAs reports whether data is the encoding of value. Decoding ignores the fields that a type has lost or gained.
func encodesAs(value any, data []byte) bool {
	encoded, err := eventstore.Msgpack.Marshal(value)
	return err == nil && bytes.Equal(encoded, data)
}
