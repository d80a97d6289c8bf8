package admission_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
)

// This gate runs one request at a time. While a payment holds the slot, a bulk import is rejected after a short wait. A
// health check of class Operator is still admitted.
func ExampleGate_Admit() {
	gate, err := admission.New(admission.Config{
		MinConcurrency: 1, MaxConcurrency: 1, // a fixed limit; omit both for an adaptive one
		MaxWaitBulk: time.Millisecond,
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	execute := func(r admission.Request, work func() error) (err error) {
		pass, err := gate.Admit(ctx, r)
		if err != nil {
			return err
		}
		defer func() { pass.Done(err) }()
		return work()
	}

	err = execute(admission.Request{Class: admission.Critical, Tenant: "acme"}, func() error {
		fmt.Println("payment is running")

		err := execute(admission.Request{Class: admission.Bulk, Tenant: "acme"}, func() error {
			fmt.Println("never printed")
			return nil
		})
		var over *admission.OverloadedError
		if errors.As(err, &over) {
			fmt.Printf("%s import rejected: %s; has a retry delay: %t\n", over.Class, over.Reason, over.RetryAfter >= 100*time.Millisecond)
		}
		return execute(admission.Request{Class: admission.Operator}, func() error {
			fmt.Println("health check admitted; running requests:", gate.Stats().Running)
			return nil
		})
	})
	fmt.Println(err, gate.Stats().Running, gate.Stats().Shed.Total())
	// Output:
	// payment is running
	// bulk import rejected: waited too long; has a retry delay: true
	// health check admitted; running requests: 1
	// <nil> 0 1
}
