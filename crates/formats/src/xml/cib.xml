{%- macro values(indent, element, id, pairs) %}
{{ indent }}<{{ element }} id="{{ id }}">{% if !self.pacemaker() %}<attributes>{% endif %}
{%- for (name, value) in pairs %}
{{ indent }}  <nvpair id="{{ id }}.{{ name }}" name="{{ name }}" value="{{ value }}"/>
{%- endfor %}
{{ indent }}{% if !self.pacemaker() %}</attributes>{% endif %}</{{ element }}>
{%- endmacro -%}
<?xml version="1.0" encoding="UTF-8"?>
{%- let version = cib.version %}
<cib admin_epoch="{{ version.admin_epoch }}" epoch="{{ version.epoch }}" num_updates="{{ version.num_updates }}"
{%- if self.pacemaker() %} validate-with="pacemaker-1.0"{% endif %}>
  <configuration>
    <crm_config>
{{- values("      ", "cluster_property_set", "cib-bootstrap-options", self.properties()) }}
    </crm_config>
    <nodes>
{%- for (name, role) in cib.declaration.nodes %}
      <node id="{{ name }}" uname="{{ name }}" type="normal">
{{- values("        ", "instance_attributes", format!("nodes-{name}"), self.node(name, **role)) }}
      </node>
{%- endfor %}
    </nodes>
    <resources>
{%- for vip in cib.declaration.vips %}
      <group id="{{ vip.name }}">
{{- values("        ", "meta_attributes", format!("{}.meta", vip.name), self.stickiness(vip)) }}
{%- for address in vip.addresses %}
{%- let number = loop.index %}
{%- let id = format!("{}.{number}", vip.name) %}
{%- let (agent, pairs) = self.address(address, vip.interface) %}
        <primitive id="{{ id }}" class="ocf" provider="heartbeat" type="{{ agent }}">
{{- values("          ", "instance_attributes", format!("{id}.address"), pairs) }}
        </primitive>
{%- endfor %}
      </group>
{%- endfor %}
    </resources>
    <constraints>
{%- for RscLocation { id, vip, rules } in self.locations() %}
      <rsc_location id="{{ id }}" rsc="{{ vip }}">
{%- for (score, rule) in rules %}
{%- let number = loop.index %}
{%- let id = format!("{id}.{number}") %}
{%- let (operator, expressions) = self::expressions(rule) %}
{%- let (score_name, score) = self.rule_score(score) %}
        <rule id="{{ id }}" {{ score_name }}="{{ score }}" {{ self.named("boolean_op", "boolean-op") }}="{{ operator }}">
{%- for expression in expressions %}
          <expression id="{{ id }}.{{ loop.index }}" attribute="{{ expression.attribute }}" operation="{{ expression.operation.name() }}"
{%- if expression.operation.compares() %} value="{{ expression.value }}"{% endif %}/>
{%- endfor %}
        </rule>
{%- endfor %}
      </rsc_location>
{%- endfor %}
{%- for (id, it) in cib.colocations() %}
      <rsc_colocation id="{{ id }}" {{ self.named("from", "rsc") }}="{{ it.vip }}" {{ self.named("to", "with-rsc") }}="{{ it.with }}" score="{{ self::score(*it.score) }}"/>
{%- endfor %}
{%- for (id, it) in cib.orders() %}
      <rsc_order id="{{ id }}" {{ self.named("to", "first") }}="{{ it.first }}" {{ self.named("from", "then") }}="{{ it.then }}"/>
{%- endfor %}
    </constraints>
  </configuration>
  <status/>
</cib>
