#!/bin/sh
# The functions with which the benchmark runs a node on another machine. One shell reads them from
# its standard input, and then the calls. When that input ends, it kills the node and removes its
# directory.
home='' node=''
umask 077

kill_node() {
    [ -z "$node" ] || { kill -KILL "$node"; wait "$node"; } 2> /dev/null
    node=''
}

clean_up() {
    trap '' HUP INT TERM PIPE
    kill_node
    [ -z "$home" ] || rm -rf "$home"
}
trap clean_up EXIT
# A signal that is still pending at the end of the input interrupts the trap above.
trap 'clean_up; exit 1' HUP INT TERM PIPE

# Creates a directory for the programs in the directory $1, and enters it.
make_home() {
    command -v bash > /dev/null || { echo 'bash is missing'; return 1; }
    cd -- "$1" && home=$(mktemp -d "$PWD/convoy-bench.XXXXXX") && cd "$home" || return
}

# Removes any earlier node, and enters an empty directory for the next.
reset_node() {
    kill_node
    cd "$home" && rm -rf node && mkdir node && cd node || return
}

# Starts the node with these arguments, and waits for up to a minute until it reports its state.
start_node() {
    : > output
    ../mtad --config config "$@" >> output 2>&1 &
    node=$!
    tries=0
    while is_running && [ $((tries += 1)) -le 600 ]; do
        grep -q -e '^mtad: ready' -e '^mtad: not ready' output && return
        sleep 0.1
    done
    echo 'the node did not start'
    show_logs
    kill_node
    return 1
}

is_running() {
    kill -0 "$node" 2> /dev/null || { node=''; return 1; }
}

stop_node() {
    is_running || { echo 'the node has exited'; return 1; }
    reset_node
}

show_logs() {
    tail -n 25 mtad.log output 2> /dev/null || true
}

ctl() {
    ../mtactl --socket mtad.sock "$@" 2> errors || { cat errors; return 1; }
}

# The health listener has no authentication, so it stays on loopback.
metrics() {
    port=$(sed -n 's/^mtad: health on .*://p' output)
    bash -ec "exec 3<> /dev/tcp/127.0.0.1/$port
        printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
        cat <&3"
}
