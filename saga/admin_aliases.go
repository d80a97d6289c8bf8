package saga

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/saga/admin"
)

// This type is an alias of the one in package [admin].
//
// Deprecated: Use the same name in package saga/admin.
type (
	ActionInfo      = admin.ActionInfo
	CommandInfo     = admin.CommandInfo
	Count           = admin.Count
	DB              = admin.DB
	Entry           = admin.Entry
	ExplainOption   = admin.ExplainOption
	Explanation     = admin.Explanation
	Filter          = admin.Filter
	HandAnswer      = admin.HandAnswer
	LetterInfo      = admin.LetterInfo
	NoInstanceError = admin.NoInstanceError
	Operator        = admin.Operator
	OperatorError   = admin.OperatorError
	Page            = admin.Page
	Plan            = admin.Plan
	PlanItem        = admin.PlanItem
	Preview         = admin.Preview
	Problem         = admin.Problem
	Selection       = admin.Selection
	StepInfo        = admin.StepInfo
	Summary         = admin.Summary
	TimerInfo       = admin.TimerInfo
	Whereabouts     = admin.Whereabouts
)

// These constants repeat those of package [admin].
//
// Deprecated: Use the same names in package saga/admin.
const (
	CountsCap                = admin.CountsCap
	ReasonCompensationFailed = admin.ReasonCompensationFailed
	ReasonDeadLetter         = admin.ReasonDeadLetter
	ReasonHandlerMissing     = admin.ReasonHandlerMissing
	ReasonOutboxBlocked      = admin.ReasonOutboxBlocked
	ReasonPaused             = admin.ReasonPaused
	ReasonReplyOverdue       = admin.ReasonReplyOverdue
	ReasonRetrying           = admin.ReasonRetrying
	ReasonTimerOverdue       = admin.ReasonTimerOverdue
	WhereDone                = admin.WhereDone
	WhereExpired             = admin.WhereExpired
	WhereFailed              = admin.WhereFailed
	WhereOutbox              = admin.WhereOutbox
	WherePublished           = admin.WherePublished
	WhereRefused             = admin.WhereRefused
	WhereRunning             = admin.WhereRunning
	WhereSetAside            = admin.WhereSetAside
	WhereUnknown             = admin.WhereUnknown
)

// These errors are those of package [admin].
//
// Deprecated: Use the same names in package saga/admin.
var (
	ErrNoInstance      = admin.ErrNoInstance
	ErrNoPlan          = admin.ErrNoPlan
	ErrOperatorRefused = admin.ErrOperatorRefused
)

// InSchema calls [admin.InSchema].
//
// Deprecated: Use [admin.InSchema].
func InSchema(schema string) ExplainOption { return admin.InSchema(schema) }

// OfRun calls [admin.OfRun].
//
// Deprecated: Use [admin.OfRun].
func OfRun(run int) ExplainOption { return admin.OfRun(run) }

// At calls [admin.At].
//
// Deprecated: Use [admin.At].
func At(now time.Time) ExplainOption { return admin.At(now) }

// OverdueAfter calls [admin.OverdueAfter].
//
// Deprecated: Use [admin.OverdueAfter].
func OverdueAfter(d time.Duration) ExplainOption { return admin.OverdueAfter(d) }

// Explain calls [admin.Explain].
//
// Deprecated: Use [admin.Explain].
func Explain(ctx context.Context, db DB, saga, key string, options ...ExplainOption) (Explanation, error) {
	return admin.Explain(ctx, db, saga, key, options...)
}

// List calls [admin.List].
//
// Deprecated: Use [admin.List].
func List(ctx context.Context, db DB, f Filter, options ...ExplainOption) (Page, error) {
	return admin.List(ctx, db, f, options...)
}

// Counts calls [admin.Counts].
//
// Deprecated: Use [admin.Counts].
func Counts(ctx context.Context, db DB, options ...ExplainOption) ([]Count, error) {
	return admin.Counts(ctx, db, options...)
}

// ReadPlan calls [admin.ReadPlan].
//
// Deprecated: Use [admin.ReadPlan].
func ReadPlan(ctx context.Context, db DB, id uuid.UUID, options ...ExplainOption) (Plan, error) {
	return admin.ReadPlan(ctx, db, id, options...)
}

// Plans calls [admin.Plans].
//
// Deprecated: Use [admin.Plans].
func Plans(ctx context.Context, db DB, saga string, running bool, options ...ExplainOption) ([]Plan, error) {
	return admin.Plans(ctx, db, saga, running, options...)
}

// WaitPlan calls [admin.WaitPlan].
//
// Deprecated: Use [admin.WaitPlan].
func WaitPlan(ctx context.Context, db DB, id uuid.UUID, report func(Plan), options ...ExplainOption) (Plan, error) {
	return admin.WaitPlan(ctx, db, id, report, options...)
}

// Of calls [admin.Of].
//
// Deprecated: Use [admin.Of].
func Of(saga string, keys ...string) Selection { return admin.Of(saga, keys...) }

// Matching calls [admin.Matching].
//
// Deprecated: Use [admin.Matching].
func Matching(f Filter) Selection { return admin.Matching(f) }
