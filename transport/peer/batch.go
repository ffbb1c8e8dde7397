package peer

import (
	"context"
	"runtime"

	"google.golang.org/protobuf/proto"
)

// fullBatch is the size from which a batch takes no further item.
const fullBatch = 64 << 10

// sendBatches sends what has gathered in a queue, until ctx ends or send fails. It never waits for
// a batch to fill.
func sendBatches[Item proto.Message](ctx context.Context, queue <-chan Item, send func([]Item) error) {
	for {
		var batch []Item
		select {
		case first := <-queue:
			runtime.Gosched() // lets runnable requests join the batch
			batch = append(make([]Item, 0, 1+len(queue)), first)
		case <-ctx.Done():
			return
		}
		for size := proto.Size(batch[0]); size < fullBatch && len(queue) > 0; {
			next := <-queue
			batch, size = append(batch, next), size+proto.Size(next)
		}
		if send(batch) != nil {
			return
		}
	}
}
