# page: docs/guide/elastic.md
# place: toolchain
# needs: sbatch slurmctld slurmd
# tier: 3
export HOME=$PWD SLURM_CONF=$PWD/slurm.conf FILCH_DATA_DIR=$PWD/login FILCH_WORKERS=1 FILCH_GROW_AFTER=1s
mkdir state spool
cat >slurm.conf <<END
ClusterName=test
SlurmctldHost=localhost
AuthType=auth/none
CredType=cred/none
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SlurmdParameters=config_overrides
StateSaveLocation=$PWD/state
SlurmdSpoolDir=$PWD/spool
SlurmctldPidFile=$PWD/slurmctld.pid
SlurmdPidFile=$PWD/slurmd.pid
NodeName=localhost CPUs=8
PartitionName=all Nodes=ALL Default=YES
END
slurmctld -D -i >slurmctld.log 2>&1 &
controller=$!
slurmd -D -N localhost >slurmd.log 2>&1 &
await 'sinfo -h -t idle -o %n | grep localhost'
save '#!/bin/sh' filch-node.sh
sed -i 's/10m/3s --name allocated --run-as-submitter/' filch-node.sh # the test runs as root, and cannot wait for ten minutes
run 'filch up --detach'
filch submit --anywhere 'sleep 1; echo {}' ::: $(seq 40)
await 'test "$(squeue -h -o %t | sort | xargs)" = "PD R"' # the machine has room for one allocation
filch wait last
filch jobs last | grep allocated
await 'test -z "$(squeue -h)"'
test "$(scontrol show job | grep -c JobState=COMPLETED)" = 2
filch leave
scontrol shutdown
wait "$controller" # it saves its state in the directory that the test removes next
