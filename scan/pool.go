package scan

import (
	"runtime"
	"sync"
)

// pool has one worker per core. A goroutine per file would spend 5% of a scan on growing its stack.
type pool struct {
	tasks            chan func()
	pending, workers sync.WaitGroup
}

func newPool() *pool {
	p := &pool{tasks: make(chan func())}
	for range runtime.GOMAXPROCS(0) {
		p.workers.Go(func() {
			for task := range p.tasks {
				task()
				p.pending.Done()
			}
		})
	}
	return p
}

// run waits for a free worker.
func (p *pool) run(task func()) {
	p.pending.Add(1)
	p.tasks <- task
}

// share runs a task on an idle worker, or else immediately. It spreads one large file or archive
// over all cores.
func (p *pool) share(task func()) {
	p.pending.Add(1)
	select {
	case p.tasks <- task:
	default:
		task()
		p.pending.Done()
	}
}

func (p *pool) wait() { p.pending.Wait() }

func (p *pool) stop() {
	p.wait()
	close(p.tasks)
	p.workers.Wait()
}
