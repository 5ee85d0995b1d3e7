package rocketmq_test

import (
	"fmt"

	"github.com/capbus/gocap/transport/rocketmq"
)

func ExampleNew() {
	tr := rocketmq.New(rocketmq.Config{URL: "namesrv-1:9876;namesrv-2:9876", Topic: "shop"})
	defer func() { _ = tr.Close() }()
	fmt.Println(tr.Traits().Destination)
	// Output: rocketmq://namesrv-1:9876,namesrv-2:9876/shop
}
