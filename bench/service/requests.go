package service

import (
	"strconv"
	"sync/atomic"
)

const accounts = 4000

// request is one command.
type request struct {
	owner   int // consecutive owners belong to different tenants
	id, key string
	command any
	view    string // counts the events of the stream under id
}

// requests makes the commands of one process, and counts them.
type requests struct {
	suffix                    string // keeps its keys and new streams apart from those of other processes
	postings, signUps, orders atomic.Int64
}

// mix returns the nth command of a load with eight postings, one sign-up and one order in ten.
func (r *requests) mix(n int) request {
	return r.mixWith(n, func(posting int) int { return posting % accounts })
}

// mixWith is like mix, and lets the caller choose the account of each posting.
func (r *requests) mixWith(n int, account func(posting int) int) request {
	switch n % 10 {
	case 3:
		return r.signUp(n)
	case 7:
		return r.order()
	}
	return r.posting(account)
}

func accountID(n int) string { return "a" + strconv.Itoa(n) }

func (r *requests) posting(account func(posting int) int) request {
	i := int(r.postings.Add(1))
	owner := account(i)
	reference := "p" + strconv.Itoa(i) + r.suffix
	command := post{Amount: int64(i % 997), Category: i % 13, Reference: reference}
	return request{owner: owner, id: accountID(owner), key: reference, command: command, view: "balances"}
}

func (r *requests) signUp(int) request {
	i := int(r.signUps.Add(1))
	id := "c" + strconv.Itoa(i) + r.suffix
	command := signUp{Customer: id, Email: id + "@example.com", Plan: "standard"}
	return request{owner: i, id: id, key: id, command: command, view: "customers"}
}

func (r *requests) order() request {
	i := int(r.orders.Add(1))
	id := "o" + strconv.Itoa(i) + r.suffix
	command := order{ID: id, Customer: "c" + strconv.Itoa(i%1000), Product: i % 97, Total: 4990}
	return request{owner: i, id: id, key: id, command: command, view: "orders"}
}

func (r *requests) made() Totals {
	return Totals{Postings: r.postings.Load(), SignUps: r.signUps.Load(), Orders: r.orders.Load()}
}

// Totals counts commands, and their effects outside the database.
type Totals struct {
	Postings, SignUps, Orders int64
	Published                 int64 // events
	Calls                     int64 // of function steps
}

// Add adds the totals of another process.
func (t *Totals) Add(other Totals) {
	t.Postings += other.Postings
	t.SignUps += other.SignUps
	t.Orders += other.Orders
	t.Published += other.Published
	t.Calls += other.Calls
}

func (t Totals) commands() int64 { return t.Postings + t.SignUps + t.Orders }

// byView returns the sum that each of the ten views must have.
func (t Totals) byView() map[string]int64 {
	return map[string]int64{
		"balances": t.Postings, "postings_by_category": t.Postings, "postings_by_amount": t.Postings, "postings_by_reference": t.Postings,
		"customers": t.SignUps, "customers_by_plan": t.SignUps, "customers_by_initial": t.SignUps,
		"orders": t.Orders, "orders_by_customer": t.Orders, "orders_by_product": t.Orders,
	}
}
