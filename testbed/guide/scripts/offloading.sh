# page: docs/guide/offloading.md
# place: toolchain
# tier: 3
save 'package main' main.go
go_module detect
go build
start '`./detect server`'
await 'grep "<nil>" "$log"'
join=$(awk '/<nil>/ { print $3 }' "$log")
# The gateway has one core, which is too little for its frames.
on_one_core() { taskset -c "$(taskset -pc $$ | grep -o '[0-9]*$')" bash -c "$1"; }
via=on_one_core start '`./detect gateway' JOIN-STRING "$join"
await 'grep "seen by server <nil>" "$log"'
for job in $(jobs -p); do kill -- "-$job"; done

# The fragments have to compile beside the program.
save 'objects, err :=' deadline
save 'model =' model
save 'd, err := n.Decide' decide
cat >fragments.go <<END
package main

import ("context"; "errors"; "time"; "github.com/filchsched/filch/node")

var model any

func loadModel(string) any { return nil }

func deadline(ctx context.Context, n *node.Node, frame []byte) {
$(cat deadline)
_ = objects
}

func load(ctx context.Context, config node.Config) (*node.Node, error) {
$(cat model)
return n, err
}

func resizeLocally([]byte) error { return nil }

func post(context.Context, string, []byte) error { return nil }

func decide(ctx context.Context, n *node.Node, image []byte, urls map[string]string) error {
$(cat decide)
return err
}
END
go build
