// Package admin inspects and repairs saga instances. It needs only the database, not the saga definitions, so it works in any
// process. The `daybook saga` commands and the web console are built on it.
//
// # Inspecting instances
//
// [Explain] reports why one instance is waiting or stuck, and how to fix it. Pass it the pool that your App uses:
//
//	e, err := admin.Explain(ctx, pool, "checkout", "812")
//	if err != nil {
//		return err
//	}
//	fmt.Println(e) // checkout "812" is stuck at take-payment since ...
//	for _, p := range e.Problems {
//		fmt.Println(p.Remedy, p.Commands)
//	}
//
// [List] returns the instances that match a [Filter], a page at a time, and [Counts] counts those of every saga. If the
// store is not in the default schema, add the option [InSchema].
//
// # Acting on instances
//
// An [Operator] retries, answers, cancels, pauses and resumes instances. Select them by key with [Of], or by filter with
// [Matching]:
//
//	op := admin.Operator{DB: pool, Actor: "on-call", Reason: "the payment provider is back"}
//	stuck := admin.Matching(admin.Filter{Saga: "checkout", Stuck: true})
//	plan, err := op.Retry(ctx, stuck, "")
//	if err != nil {
//		return err
//	}
//	plan, err = admin.WaitPlan(ctx, pool, plan.ID, nil)
//
// An action does not change the instances directly. It stores a [Plan], which a process that runs the saga then executes.
// [Operator.Preview] shows the instances that a selection matches before you act on them.
//
// [Operator.Withdraw] and [Operator.Retire] apply to a whole saga, after a rollback or when its definition is removed.
//
// # Tenants
//
// In a store with tenants, a context with a tenant confines instances and plans to that tenant, and keys are those of
// the saga's definition. Without one, the caller is an operator: it reaches all tenants, keys have the stored form
// "acme/812", and [Filter.Tenant] narrows a list. [Counts], [Operator.Withdraw] and [Operator.Retire] cover all tenants.
//
// # Guarantees
//
//   - [Explain] and each page of [List] read one snapshot and a bounded number of rows. They need no running saga.
//   - A plan's instances are fixed when it is stored. An instance is pending in at most one running plan.
//   - A plan applies its action to each instance at most once, in a transaction of its own. The instance's history records the
//     actor and the reason.
//   - JSON keys and reason codes are stable. Sentences and remedies are meant for people, and may change.
//
// See package saga for defining and running sagas.
package admin
