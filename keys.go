package daybook

import (
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ops/finding"
)

var _ keydetail.Reporter = lazyStore{}

// ReportUncheckedDuplicate logs a finding. No start check can see it, because the key is an argument of a call.
func (l lazyStore) ReportUncheckedDuplicate(operation string) {
	found := []Finding{{
		Code: "key-without-request", Subject: operation,
		Cause:  "a call was answered as a duplicate by its idempotency key alone, so a different command under that key would be lost",
		Remedy: "pass aggregate.ForRequest with the request's bytes, or use App.Send with bus.WithKey",
	}}
	finding.Accept(found, l.app.cfg.Accept)
	l.app.logFindings(found)
}
