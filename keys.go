package daybook

import (
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ops/finding"
)

var _ keydetail.Reporter = lazyStore{}

// ReportUncheckedDuplicate logs a finding for an idempotency key that was repeated without a request to compare. A
// start-up check cannot detect this, because the key is passed at run time.
func (l lazyStore) ReportUncheckedDuplicate(operation string) {
	found := []Finding{{
		Code: "key-without-request", Subject: operation,
		Cause:  "a call was answered as a duplicate by its idempotency key alone, so a different command under that key would be lost",
		Remedy: "pass aggregate.ForRequest with the request's bytes, or use App.Send with bus.WithKey",
	}}
	finding.Accept(found, l.app.cfg.Accept)
	l.app.logFindings(found)
}
