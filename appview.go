package daybook

import "github.com/daybook-go/daybook/internal/appview"

var _ appview.Source = lazyStore{}

// AppView describes the App to the console.
func (l lazyStore) AppView() appview.App {
	a := l.app
	return appview.App{Pool: a.pool, Schema: a.cfg.Schema, Pooler: a.cfg.Store.TransactionPooler, Logger: a.cfg.Logger}
}
