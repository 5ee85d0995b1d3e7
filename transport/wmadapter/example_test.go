package wmadapter_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/wmadapter"
)

func Example() {
	ch := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil) // for those who listen later, too
	tr := wmadapter.New(wmadapter.Config{
		Name:       "gochannel",
		Publisher:  ch,
		AllowLoss:  true, // gochannel has its messages only in memory
		Subscriber: wmadapter.Shared(ch),
	})
	ctx, stop := context.WithCancel(context.Background())
	errs := tr.Send(ctx, []*transport.Message{{ID: "1", Topic: "product.deleted", Body: []byte(`{"id":7}`)}})
	fmt.Println("sent:", errs[0])
	src := transport.Source{Group: "coupon", Topics: []string{"product.deleted"}, Window: 10}
	err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			fmt.Printf("%s %s\n", d.Message().Topic, d.Message().Body)
			_ = d.Ack()
		}
		stop()
	})
	fmt.Println("ended:", err, tr.Close())
	// Output:
	// sent: <nil>
	// product.deleted {"id":7}
	// ended: <nil> <nil>
}

func ExampleNames() {
	name := wmadapter.Names("-.", 45)
	fmt.Println(name("product.deleted"))
	fmt.Println(name("grün/7"))
	fmt.Println(name("a.topic.with.more.than.forty-five.bytes.is.cut"))
	// Output:
	// product.deleted
	// gr_c3_bcn_2f7
	// a.topic.wit__abe9685b0bb06df1caaa3750c85060a3
}
