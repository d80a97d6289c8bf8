// Package operations tests every feature of Daybook against every operation on stored data.
//
// One application, the shop, leaves every kind of state. A test takes it through an operation, continues the work, and
// notes what a user sees as named facts. They must equal the facts of a twin that skipped the operation.
//
//	feature_*_test.go    one feature each: its registrations, its state and its facts
//	operation_*_test.go  one operation each
//	differences_test.go  every intended difference or refusal, with its reason
//	tables_test.go       the tables that the shop cannot keep filled
//	testdata/twin.txt    the twin's facts; the flag -update writes them
package operations
