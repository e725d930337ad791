# Starts a cluster with the two problems that the page shows: n2 has a slow disk, and n3 may open only 1,024 files.
#
# A flush must take more than two thirds of --election-min to be reported, but less than all of it. Otherwise the cluster becomes
# degraded after 3 s, and the page's output differs. The longer timeouts leave 180 ms of slack for a busy machine.
palisade key new cluster.key
palisade context new --key cluster.key --endpoints 127.0.0.1:7170,127.0.0.2:7170,127.0.0.3:7170

# The first argument is the number of the node. The others are the start of a command that runs it.
start_node() {
    "${@:2}" palisade serve --name "n$1" --members n1=127.0.0.1:7171,n2=127.0.0.2:7171,n3=127.0.0.3:7171 \
        --election-min 600ms --election-max 900ms \
        --listen "127.0.0.$1:7170" --peer-listen "127.0.0.$1:7171" --data-dir "n$1" --key cluster.key &> "n$1.log" &
}
start_node 1
start_node 2 strace -f --seccomp-bpf -o /dev/null -e trace=fdatasync,pwritev2 -e inject=fdatasync,pwritev2:delay_exit=420ms
start_node 3 prlimit --nofile=1024
palisade init
palisade status --wait-ready --timeout 60s
wait_until sh -c 'palisade doctor | grep slow_disk'
