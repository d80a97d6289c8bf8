package console

import "context"

func overviewPage(ctx context.Context, r *request) (page, error) {
	head, err := r.store.SafeHead(ctx)
	return page{Template: "overview", Title: "Overview", Data: head.Ordinal()}, err
}
