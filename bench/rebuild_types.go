package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

const (
	typedEvents         = 200_000
	typedKeys           = typedEvents / 20
	fewTypes, manyTypes = 4, 200
)

// typeRebuildFigures rebuilds views of two logs that differ only in the number of event types.
func typeRebuildFigures(ctx context.Context, e *env) ([]figure, error) {
	second, err := freshDatabase(ctx, e.server, "bench_rebuild_few_types")
	if err != nil {
		return nil, err
	}
	defer func() {
		second.Close()
		_ = execOnServer(context.WithoutCancel(ctx), e.server, "DROP DATABASE bench_rebuild_few_types WITH (FORCE)") // the server is temporary
	}()
	var sides []side
	for i, e := range []*env{e, {e.server, second}} {
		n := []int{manyTypes, fewTypes}[i]
		view, names := viewOfTypes(n)
		if err := fillLog(ctx, e, eventstore.NewCatalog(postedType), typedEvents, names...); err != nil {
			return nil, err
		}
		store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
		if err != nil {
			return nil, err
		}
		defer store.Close()
		sides = append(sides, side{fmt.Sprint(n, " types"), func() (float64, error) {
			view.Version++
			return rebuilds{env: e, store: store}.rate(ctx, view, typedEvents, typedKeys)
		}})
	}
	rates, err := compare("events/s", sides...)
	if err != nil {
		return nil, err
	}
	name, against := fmt.Sprintf("view over %d event types", manyTypes), fmt.Sprintf("a view over %d", fewTypes)
	return []figure{newFigure("rebuild", name, "", against, 0.9, true, divide(rates[0], rates[1]))}, nil
}

// viewOfTypes returns a view with a fold for each of n event types, and the names of those types.
func viewOfTypes(n int) (view projection.View[string, ownerBalance], names []string) {
	var types []eventstore.AnyEventType
	for i, declare := range slices.Concat(variants40[[0]bool](), variants40[[1]bool](), variants40[[2]bool](), variants40[[3]bool](), variants40[[4]bool]())[:n] {
		name := fmt.Sprintf("account.posted%03d", i)
		t, fold := declare(name)
		names, types, view.Folds = append(names, name), append(types, t), append(view.Folds, fold)
	}
	view.Name, view.Events = "balances", eventstore.NewCatalog(types...)
	return view, names
}

// variant is a distinct Go type with the fields of posted for each type argument.
type variant[T any] posted

// declaration names a variant, and returns its event type and its fold.
type declaration func(name string) (eventstore.AnyEventType, projection.Fold[string, ownerBalance])

func declareVariant[T any](name string) (eventstore.AnyEventType, projection.Fold[string, ownerBalance]) {
	return eventstore.TypeOf[variant[T]](name), projection.On(
		func(e projection.Event[variant[T]]) string { return accountOf(e, typedKeys) },
		func(b ownerBalance, e projection.Event[variant[T]]) ownerBalance { return b.add(posted(e.Payload)) })
}

// variants8 and variants40 derive that many type arguments from T. They are pointers, which share their compiled code.
func variants8[T any]() []declaration {
	return []declaration{
		declareVariant[*[0]T], declareVariant[*[1]T], declareVariant[*[2]T], declareVariant[*[3]T],
		declareVariant[*[4]T], declareVariant[*[5]T], declareVariant[*[6]T], declareVariant[*[7]T],
	}
}

func variants40[T any]() []declaration {
	return slices.Concat(variants8[*[0]T](), variants8[*[1]T](), variants8[*[2]T](), variants8[*[3]T](), variants8[*[4]T]())
}
