<cib validate-with="pacemaker-3.9" admin_epoch="0" epoch="9" num_updates="0"><configuration>
<crm_config><cluster_property_set id="options">
<nvpair id="a" name="no-quorum-policy" value="freeze"/>
<nvpair id="b" name="symmetric-cluster" value="false"/>
</cluster_property_set></crm_config><nodes><node id="1" uname="lb1"/><node id="2" uname="lb2"/></nodes><resources>
<primitive id="web" class="ocf" provider="heartbeat" type="IPaddr2"><instance_attributes id="c">
<nvpair id="d" name="ip" value="192.0.2.205"/>
<nvpair id="e" name="cidr_netmask" value="24"/>
<nvpair id="f" name="nic" value="ens3"/>
</instance_attributes><meta_attributes id="g">
<nvpair id="h" name="migration-threshold" value="5"/>
<nvpair id="i" name="failure-timeout" value="2min"/>
</meta_attributes></primitive></resources><constraints>
<rsc_location id="j" rsc="web" node="lb1" score="50"/>
</constraints><rsc_defaults><meta_attributes id="k">
<nvpair id="l" name="resource-stickiness" value="1"/>
</meta_attributes></rsc_defaults></configuration></cib>
